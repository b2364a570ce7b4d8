"""The documented company login with a real nginx, which also stands in for the identity service."""

import re
import shutil
from pathlib import Path

import pytest

import coord
from coord.testing.local_cluster import started_cluster
from coord.workers import Gate, GateStore, Signal, roles
from simulation.cluster.actors.users import user_ops, users_on
from tests.waiting import TIMEOUT_S
from tests.workers.console.served import IN_BROWSER, serving
from tests.workers.console.test_proxy import ROOT, nginx

pytestmark = [
    *IN_BROWSER,
    pytest.mark.skipif(not shutil.which("nginx"), reason="needs nginx"),
]
DOCS = Path(__file__).parents[3] / "docs/console/company-login.md"
MAPS, LOCATIONS = re.findall(r"```nginx\n(.*?)```", DOCS.read_text(), re.DOTALL)
GROUPS = 'map $cookie_login $groups { ann "staff,marketing"; bob operations; eve ex-marketing; }'
IDENTITY_SERVICE = """location / {
    if ($cookie_login = "") { return 401; }
    add_header X-Auth-Request-Email "$cookie_login@bücher.example" always;
    add_header X-Auth-Request-Groups $groups always;
    add_header Set-Cookie "part0=LARGE; max-age=0";
    add_header Set-Cookie "part1=LARGE; max-age=0";
    return 202;
}
location = /oauth2/sign_in { return 200 "then $http_x_auth_request_redirect"; }
""".replace("LARGE", "x" * 3900)


@pytest.fixture(scope="module")
def company(tmp_path_factory):
    """The address of the proxy, and the console behind it."""
    folder = tmp_path_factory.mktemp
    with started_cluster(folder("cluster"), nodes=1) as cluster:
        with coord.connect(cluster.endpoints) as client:
            request = users_on(
                0,
                *user_ops("operations", "secret", *roles.operator(b"shop/")),
                *user_ops("marketing", "secret", *roles.operator(b"shop/", schedules=["push-*"])),
            )
            assert client.txn(request.compare, request.success).succeeded
        maps = MAPS
        with coord.connect(cluster.endpoints, **ROOT) as client:
            for user in ("operations", "marketing"):
                maps = maps.replace(f"TOKEN_OF_{user.upper()}", client.auth.add_token(user, user))
        options = ["--name", "localhost", "--person-header", "X-Forwarded-User"]
        with (
            serving(
                cluster.endpoints, folder("console"), space="shop/", access=ROOT, options=options
            ) as served,
            nginx(folder("identity"), IDENTITY_SERVICE, GROUPS) as identity,
        ):
            locations = LOCATIONS.replace("http://127.0.0.1:7480", served.address)
            locations = locations.replace(":4180", identity.removeprefix("http://localhost"))
            with nginx(folder("proxy"), locations, maps) as address:
                yield address, served


def test_the_group_decides_the_rights_and_the_person_is_recorded(company):
    httpx = pytest.importorskip("httpx")
    address, served = company
    gate = Gate("release", Signal("go"), queue="mail")
    served.do(lambda jobs: GateStore(jobs.client, jobs.places).set(gate))
    with httpx.Client(base_url=f"{address}/api", trust_env=False, timeout=TIMEOUT_S) as http:

        def post(person, path, **body):
            http.headers.update({"cookie": f"login={person}", "x-forwarded-user": "root"})
            http.headers["x-coord-token"] = http.get("/session").json()["token"]
            return http.post(f"/v1/{path}", json=body).status_code

        settings = {"job": "push", "at": "2098-01-01T09:00"}
        assert post("ann", "schedules", name="push-a", settings=settings) < 300
        assert post("ann", "schedules", name="billing", settings=settings) == 403
        assert post("eve", "schedules/push-a/pause") == 401
        assert post("bob", "schedules/push-a/run") == 200
        assert post("bob", "gates/release/signal", signal="go") == 200
        records = http.get("/v1/activity").json()["records"]
        assert [(record["action"], record["by"], record["user"]) for record in records] == [
            ("signal", "bob@bücher.example", "operations"),
            ("run", "bob@bücher.example", "operations"),
            ("set", "ann@bücher.example", "marketing"),
        ]
        assert "bob@bücher.example" in http.get("/v1/gates/release").text
        assert http.get("/v1/schedules/push-a").json()["history"][0]["by"] == "ann@bücher.example"
        assert http.get(f"{served.address}/api/v1/schedules").status_code == 401
        assert post("bob", "schedules", name="push-b", settings=settings) < 300
        del http.headers["x-coord-token"]  # as in a person's script
        assert http.post("/v1/schedules/push-b/run", json={}).status_code == 200
        newest = http.get("/v1/activity").json()["records"][0]
        assert (newest["action"], newest["by"]) == ("run", "bob@bücher.example")


def test_a_link_keeps_its_query_through_the_login(company):
    httpx = pytest.importorskip("httpx")
    address, _ = company
    link = "/jobs?queue=mail&state=dead"
    response = httpx.get(address + link, trust_env=False, timeout=TIMEOUT_S)
    assert (response.status_code, response.text) == (401, f"then {link}")


def test_marketing_starts_in_the_calendar_and_sees_when_its_login_expires(company, page):
    address, _ = company
    page.open(address)
    page.run("document.cookie = 'login=ann; path=/'")
    page.open(address)
    page.wait_for(".week")
    page.wait_for("#who", "ann@bücher.example")
    assert page.shows("#nav a", "Activity")
    assert not page.shows("#nav a", "Leases")
    page.run("document.cookie = 'login=; path=/; max-age=0'")
    page.wait_for("#live", "Your login has expired")
