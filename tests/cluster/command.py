"""Runs the command line against a real cluster."""

import subprocess
import sys


def run(cluster, *arguments):
    command = [sys.executable, "-m", "dynafast", *map(str, arguments), "--at", cluster.addresses[0]]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)


def said(done):
    return done.returncode, " ".join((done.stdout + done.stderr).split())
