"""Find the secrets inside of URLs: the password, the signature, and parameters by their names."""

import re
from collections.abc import Callable, Iterator
from typing import Final

# A password should have @ and / escaped, but often hasn't. Digits before a slash are a port.
_PASSWORD: Final = re.compile(
    r"""://[^\s/:?#\["]{0,500}:([^\s/?#"]{1,2000}|(?!\d+[/?#,])[^\s@"]{1,500})@"""
)
_AFTER_SCHEME: Final = re.compile(r"""://[^\s"]+""")
_PARAMETER: Final = re.compile(r"""(?<=[?&;#])([\w.-]{1,100})=([^&;#\\'<>]+)""")
# The signature of a presigned URL grants access. Outside of URLs, these names are ordinary.
_SIGNATURE: Final = re.compile(r"sig|(.*[-_])?signature", re.IGNORECASE)
_OPEN_USER: Final = re.compile(r"(?<=://)[^\s/]*:[^\s/]*$")


def secret_spans(text: str, hides: Callable[[str], bool]) -> Iterator[tuple[int, int]]:
    """Yield the start and end of each secret in the URLs of a text, in order."""
    if "://" not in text:
        return
    spans = [password.span(1) for password in _PASSWORD.finditer(text)]
    for url in _AFTER_SCHEME.finditer(text):
        parameters = _PARAMETER.finditer(text, *url.span())
        spans += [
            parameter.span(2)
            for parameter in parameters
            if hides(parameter[1]) or _SIGNATURE.fullmatch(parameter[1])
        ]
    reached = 0
    for start, end in sorted(spans):
        if end > reached:
            yield max(start, reached), end
            reached = end


def without_open_password(start: str) -> str:
    """Shorten the start of a text if it was cut off inside of what may be a URL's password."""
    return _OPEN_USER.sub("", start)
