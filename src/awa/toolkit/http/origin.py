"""Find out where a request comes from: its address, and the website that sent it.

Browsers send headers that pages can't change: Sec-Fetch-Site (to localhost and over https) and
Origin (except for plain GETs). Programs send neither.
"""

import ipaddress
import re

from starlette.requests import HTTPConnection

from awa.core.errors import Forbidden

SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS"})
_OWN_SITES = frozenset({"same-origin", "none"})


def refuse_foreign_page(request: HTTPConnection, allowed_hosts: frozenset[str]) -> None:
    """Raise Forbidden if another website has sent the request.

    Links from other websites are allowed, because the website doesn't see our page.
    """
    site = request.headers.get("sec-fetch-site")
    if site is not None:
        # Sec-Fetch-Site takes precedence, because with a strict referrer policy the Origin of our
        # own forms is null.
        foreign = site not in _OWN_SITES and not _follows_link(request)
    else:
        origin = request.headers.get("origin")
        foreign = bool(origin) and not _is_ours(origin or "", request, allowed_hosts)
    if foreign:
        raise Forbidden(
            "requests from other sites are not allowed",
            hint="use the console, or call the API with a bearer token",
            details={"reason": "foreign"},
        )


def refuse_foreign_host(request: HTTPConnection, allowed_hosts: frozenset[str]) -> None:
    """Raise Forbidden for an unknown host name, which protects against DNS rebinding.

    IP addresses are accepted, because no website can point them elsewhere.
    """
    name = host_name(request.headers.get("host", ""))
    if name == "localhost" or name in allowed_hosts:
        return
    try:
        ipaddress.ip_address(name)
    except ValueError:
        raise Forbidden(
            f"the host name {name[:100]!r} is not allowed",
            hint="if it is a name of this server, add it to AWA_ALLOWED_HOSTS",
            details={"reason": "host"},
        ) from None


def came_by_https(request: HTTPConnection) -> bool:
    """Return whether the browser used https, possibly to a proxy.

    This only makes rules stricter.
    """
    if request.url.scheme == "https":
        return True
    return request.headers.get("x-forwarded-proto", "").strip().lower() == "https"


def peer_of(request: HTTPConnection) -> str:
    """Return the address of the client, or the /64 network for IPv6.

    Only a proxy on this machine is trusted to send X-Forwarded-For.
    """
    peer = request.client.host if request.client else ""
    if _peer_is_loopback(request):
        forwarded = request.headers.get("x-forwarded-for", "").rpartition(",")[2].strip()
        peer = forwarded or peer
    try:
        address = ipaddress.ip_address(peer)
    except ValueError:
        return "local"
    if address.version == 6:
        return str(ipaddress.ip_network((address, 64), strict=False))
    return str(address)


def is_loopback(host: str) -> bool:
    """Return whether a host name or address is always this machine."""
    if host.rstrip(".").lower() == "localhost":
        return True
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return False
    mapped = getattr(address, "ipv4_mapped", None)
    return bool((mapped or address).is_loopback)


def host_name(host: str) -> str:
    """Return the name in a Host header or origin, without port and brackets."""
    if host.startswith("["):
        return host[1:].partition("]")[0]
    return re.sub(r":\d*$", "", host).lower().rstrip(".")


def _follows_link(request: HTTPConnection) -> bool:
    return (
        request.scope["method"] in SAFE_METHODS
        and request.headers.get("sec-fetch-mode") == "navigate"
        and request.headers.get("sec-fetch-dest") == "document"
    )


def _is_ours(origin: str, request: HTTPConnection, allowed_hosts: frozenset[str]) -> bool:
    _, separator, authority = origin.lower().partition("://")
    if not separator:
        return False
    host = request.headers.get("host", "").lower()
    name = host_name(authority)
    # A proxy may have replaced the Host header. The same name with another port is another site.
    return authority == host or (name in allowed_hosts and name != host_name(host))


def _peer_is_loopback(request: HTTPConnection) -> bool:
    # Without a peer address, it is a Unix socket.
    return request.client is None or not request.client.host or is_loopback(request.client.host)
