"""Read results and payloads as a type, by the same rules as the arguments of a job."""

from functools import partial
from typing import Any

import pydantic

from awa.core.arguments.field_paths import at_place, place_of_crash
from awa.core.arguments.schemas import adapter_of, may_be_partial, with_lists
from awa.core.arguments.unset import Keys, UnsetFields, read_without
from awa.core.pydantic_errors import field_problems


class JsonType:
    """A type that stored JSON is read as. Raises PydanticUserError if it has no JSON form."""

    def __init__(self, hint: Any, name: str) -> None:
        self._name = name
        self.adapter = adapter = with_lists(adapter_of(hint))
        self._validate = adapter.validator.validate_json
        self._unset = UnsetFields(adapter) if may_be_partial(adapter) else None
        self._forbidden = self._unset.forbidden if self._unset else set()
        self._write = partial(
            adapter.serializer.to_json,
            by_alias=True,
            round_trip=bool(self._forbidden),
            warnings=False,
        )

    def omitted_keys(self, value: object, text: bytes) -> Keys | None:
        """Return the keys of a value's JSON that `read` must not validate."""
        return None if self._unset is None else self._unset.keys(value, text, self._validate)

    def read(self, text: str | bytes, omitted: Keys | None = None) -> Any:
        """Return the value of JSON. Raises ValueError, which names the field but not its value."""
        if omitted:
            return read_without(omitted, text, self.read, self._write, self._forbidden)
        try:
            return self._validate(text)
        except pydantic.ValidationError as problem:
            errors = field_problems(problem.errors(include_url=False), show_values=False)
            summary = "; ".join(
                f"{error.field}: {error.message}" if error.field else error.message
                for error in errors[:3]
            )
            raise ValueError(f"it isn't a valid {self._name}: {summary}") from None
        except Exception as problem:  # pydantic passes on the other errors of validators
            place = at_place(place_of_crash(problem, text, self._validate))
            message = f"reading it as {self._name} raises {type(problem).__name__}{place}"
            raise ValueError(message) from None
