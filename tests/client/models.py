"""Classes that several tests of typed views store."""

from dataclasses import dataclass

import pydantic


@dataclass
class Cat:
    name: str


class WithInit(pydantic.BaseModel):
    first_name: str | None = pydantic.Field(None, alias="firstName")

    def __init__(self, **fields):
        super().__init__(**fields)
