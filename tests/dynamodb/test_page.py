"""docs/guide/from-dynamodb.md: its commands and programs work as they stand there."""

from pathlib import Path

from tests.cluster.load import free_address
from tests.docs.typist import Typist


def test_the_page_works_as_typed(tmp_path: Path) -> None:
    with Typist(tmp_path, {"127.0.0.1:8000": free_address()}) as reader:
        reader.follow("docs/guide/from-dynamodb.md", {})
        program = "import boto3; print(boto3.client('dynamodb').list_tables()['TableNames'])"
        assert reader.type(f'python -c "{program}"') == "['orders']\n"
        reader.type("kill %1; wait")
