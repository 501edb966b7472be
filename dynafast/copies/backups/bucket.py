"""A prefix in an S3 bucket as a repository. It needs the extra ``s3``.

A bucket has no locks, so every request names the version of the object that the last listing has shown. A write fails
if another writer was faster, and a read fails if a prune has replaced or deleted the object.
"""

import io
import os
import secrets
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from itertools import islice
from tempfile import SpooledTemporaryFile
from typing import Any, BinaryIO, cast

from botocore.config import Config
from botocore.exceptions import BotoCoreError

from dynafast.copies.backups.files import INDEX
from dynafast.copies.backups.repository import BackupError
from dynafast.copies.backups.s3_client import ChangedError, ConcurrentWriteError, S3Client
from dynafast.protocol.backoff import Backoff

PART_SIZE, PART_SIZE_MAX = 16 * 1024 * 1024, 4 * 1024**3  # of an upload, at least and at most
PLANNED_PARTS, EQUAL_PARTS = 3_000, 9_000  # of the 10,000 that S3 takes; see `part_size`
READ_MIN, READ_MAX = 64 * 1024, 8 * 1024 * 1024  # bytes of one request; it doubles while reading is sequential
ATTEMPTS_COUNT = 5
CONFLICT_RETRY = Backoff(0.2, 2.0)
WRITE_ID = "dynafast-write-id"  # in an object's metadata


class Bucket:
    """See `Repository`."""

    def __init__(self, bucket: str, prefix: str) -> None:
        self.location = f"s3://{bucket}/{prefix}".rstrip("/")
        self._bucket, self._prefix = bucket, prefix and prefix + "/"
        self._listed: dict[str, tuple[int, str]] | None = None  # name -> size and ETag
        config = Config(connect_timeout=10, retries={"mode": "standard", "total_max_attempts": ATTEMPTS_COUNT})
        self._client = S3Client(config)

    def request(self, operation: str, name: str | None = None, **fields: object) -> Any:
        """Return the response to a request, about one file if *name* is given."""
        key = {} if name is None else {"Key": self._prefix + name}
        return self._client.request(operation, Bucket=self._bucket, **key, **fields)

    def _objects(self) -> dict[str, tuple[int, str]]:
        if self._listed is not None:
            return self._listed
        listed: dict[str, tuple[int, str]] = {}
        more: dict[str, str] | None = {}
        while more is not None:
            page = self.request("list_objects_v2", Prefix=self._prefix, Delimiter="/", **more)
            listed |= {one["Key"]: (one["Size"], one["ETag"]) for one in page.get("Contents", ())}
            listed |= {one["Prefix"]: (0, "") for one in page.get("CommonPrefixes", ())}
            more = {"ContinuationToken": page["NextContinuationToken"]} if page["IsTruncated"] else None
        return {name: found for key, found in listed.items() if (name := key.removeprefix(self._prefix))}

    def sizes(self) -> dict[str, int]:
        """See `Repository.sizes`. They are those of the listing at the start of `reading` or `writing`."""
        return {name: size for name, (size, _) in self._objects().items()}

    def open(self, name: str) -> BinaryIO:
        """See `Repository.open`."""
        if name not in self._objects():
            raise FileNotFoundError(name)
        return io.BufferedReader(_Download(self, name, *self._objects()[name]))

    @contextmanager
    def replacing(self, name: str, size: int = 0) -> Iterator[BinaryIO]:
        """See `Repository.replacing`."""
        known = self._objects().get(name)
        upload = _Upload(self, name, {"IfMatch": known[1]} if known else {"IfNoneMatch": "*"}, size)
        try:
            yield cast("BinaryIO", upload)
            self._objects()[name] = upload.finish()
        except ChangedError as error:
            raise BlockingIOError from error
        finally:
            upload.abandon()
        self._abort_uploads(name)

    def delete(self, name: str) -> None:
        """See `Repository.delete`."""
        self.request("delete_object", name)
        self._objects().pop(name, None)
        self._abort_uploads(name)

    def _abort_uploads(self, name: str) -> None:
        """Free the parts that killed writers have left of a file that has changed. None of them could succeed now."""
        with suppress(OSError):  # a policy may forbid it
            found = {} if name == INDEX else self.request("list_multipart_uploads", Prefix=self._prefix + name)
            for upload in found.get("Uploads", ()):
                if upload["Key"] == self._prefix + name:
                    self.request("abort_multipart_upload", name, UploadId=upload["UploadId"])

    def create(self) -> None:
        """See `Repository.create`. A prefix needs no making, and the bucket must exist."""

    @contextmanager
    def writing(self) -> Iterator[None]:
        """See `Repository.writing`. A second writer is noticed when a file is complete."""
        self._listed = self._objects()
        try:
            yield
        finally:
            self._listed = None

    reading = writing

    def without_readers(self) -> AbstractContextManager[None]:
        """See `Repository.without_readers`. Readers notice a prune themselves."""
        return nullcontext()


def part_size(number: int, estimate: int) -> int:
    """Return the size of a part, counted from 1, of a file that is expected to have *estimate* bytes.

    Some servers, such as Cloudflare R2, need parts of one size. So the size grows only if the estimate was far too low,
    and the upload would otherwise run out of parts.
    """
    doublings = max(0, (number - EQUAL_PARTS) // 100)
    return min(PART_SIZE_MAX, max(PART_SIZE, estimate // PLANNED_PARTS) << doublings)


class _Upload:
    """A file that is being written. It appears whole or not at all, and only if *condition* holds then."""

    def __init__(self, bucket: Bucket, name: str, condition: dict[str, str], estimate: int) -> None:
        self._bucket, self._name, self._condition, self._estimate = bucket, name, condition, estimate
        self._metadata = {WRITE_ID: secrets.token_hex(16)}
        self._part = SpooledTemporaryFile(2 * PART_SIZE)  # noqa: SIM115 - `abandon` closes it
        self._parts: list[dict[str, object]] = []
        self._id: str | None = None
        self._size = 0

    def write(self, data: bytes) -> int:
        rest = memoryview(data)
        while len(rest) > (free := part_size(len(self._parts) + 1, self._estimate) - self._part.tell()):
            self._part.write(rest[:free])
            self._send_part()
            rest = rest[free:]
        self._part.write(rest)
        self._size += len(data)
        return len(data)

    def _send_part(self) -> None:
        if self._id is None:
            self._id = self._bucket.request("create_multipart_upload", self._name, Metadata=self._metadata)["UploadId"]
        number = len(self._parts) + 1
        sent = self._bucket.request("upload_part", self._name, UploadId=self._id, PartNumber=number, Body=self._part)
        self._parts.append({"PartNumber": number, "ETag": sent["ETag"]})
        self._part.seek(0)
        self._part.truncate()

    def finish(self) -> tuple[int, str]:
        """Make the object appear, and return its size and ETag.

        If a response is lost, the retry meets the object of the first attempt, and its condition fails. The write id
        tells that object from another writer's.
        """
        if self._id is not None:
            self._send_part()
        try:
            stored = self._commit()
        except OSError:
            if (stored := self._own_object()) is None:
                raise
        self._id = None
        return self._size, stored["ETag"]

    def _commit(self) -> Any:
        fields: dict[str, object]
        if self._id is None:
            operation, fields = "put_object", {"Body": self._part, "Metadata": self._metadata}
        else:
            operation = "complete_multipart_upload"
            fields = {"UploadId": self._id, "MultipartUpload": {"Parts": self._parts}}
        for pause_s in islice(CONFLICT_RETRY, ATTEMPTS_COUNT - 1):
            with suppress(ConcurrentWriteError):  # the other write may be this one's first attempt
                return self._bucket.request(operation, self._name, **fields, **self._condition)
            time.sleep(pause_s)
        return self._bucket.request(operation, self._name, **fields, **self._condition)

    def _own_object(self) -> Any:
        """Return the description of the object if this upload has stored it, and otherwise None."""
        with suppress(OSError):
            found = self._bucket.request("head_object", self._name)
            if self._metadata[WRITE_ID] in found["Metadata"].values():  # servers differ in the case of the names
                return found
        return None

    def abandon(self) -> None:
        """Free the parts, unless the upload is finished."""
        self._part.close()
        if self._id is not None:
            with suppress(OSError):
                self._bucket.request("abort_multipart_upload", self._name, UploadId=self._id)


class _Download(io.RawIOBase):
    """One version of an object, read in ranges: a connection would not outlast a slow restore."""

    def __init__(self, bucket: Bucket, name: str, size: int, etag: str) -> None:
        self._bucket, self._name, self._size, self._etag = bucket, name, size, etag
        self._at = self._start = 0
        self._range = b""  # the bytes from `_start` on

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._at = offset + {os.SEEK_SET: 0, os.SEEK_CUR: self._at, os.SEEK_END: self._size}[whence]
        return self._at

    def readinto(self, buffer: Any) -> int:
        end = self._start + len(self._range)
        if self._at < self._size and not self._start <= self._at < end:
            size = min(READ_MAX, max(READ_MIN, 2 * len(self._range) if self._at == end else 0))
            start = self._at if self._at == end else max(0, min(self._at, self._size - size))
            self._start, self._range = start, self._fetch(start, min(self._size, start + size))
        data = memoryview(self._range)[self._at - self._start :][: len(buffer)] if self._at < self._size else b""
        buffer[: len(data)] = data
        self._at += len(data)
        return len(data)

    def _fetch(self, start: int, end: int) -> bytes:
        """Return a range. If that fails before and after a read of the index succeeds, the object is to blame.

        A server reports a corrupt object, or one whose encryption key is lost, much as it reports an outage.
        """
        try:
            return self._get(start, end)
        except ConnectionError:
            if self._name == INDEX or not self._is_index_served():
                raise
        try:
            return self._get(start, end)
        except ConnectionError as error:
            raise OSError(str(error)) from error

    def _is_index_served(self) -> bool:
        with suppress(OSError, BotoCoreError):
            return bool(self._bucket.request("get_object", INDEX)["Body"].read())
        return False

    def _get(self, start: int, end: int) -> bytes:
        for _ in range(ATTEMPTS_COUNT):
            try:
                found = self._bucket.request(
                    "get_object", self._name, Range=f"bytes={start}-{end - 1}", IfMatch=self._etag
                )
            except ChangedError as error:
                path = f"{self._bucket.location}/{self._name}"
                raise BackupError(f"a backup or prune has changed {path} meanwhile: run this again") from error
            with suppress(BotoCoreError):  # botocore retries a request, but not the transfer of its body
                return bytes(found["Body"].read())
        raise ConnectionError("the connection keeps breaking")
