"""Awa reads the parameters of its endpoints as FastAPI does."""

from awa.toolkit.http.errors import all_routes
from awa.toolkit.http.parameters import body_model, query_names
from awa.toolkit.http.route import GuardedRoute
from tests.fixtures.api import local_app


def aliases_in(dependant):
    below = [alias for inner in dependant.dependencies for alias in aliases_in(inner)]
    return [*(parameter.alias for parameter in dependant.query_params), *below]


def test_parameters_of_every_route_are_those_that_fastapi_finds():
    app = local_app("postgresql://127.0.0.1:1/nowhere")
    routes = [route for route in all_routes(app) if isinstance(route, GuardedRoute)]
    assert len(routes) > 50
    for route in routes:
        assert sorted(query_names(route)) == sorted(aliases_in(route.dependant)), route.path
        model = route.body_field and route.body_field.field_info.annotation
        assert body_model(route) is model, route.path
