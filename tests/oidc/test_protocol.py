"""The client against a real provider, without a cluster."""

import base64
import json
import re

import pytest

from tests.oidc.company import CALLBACK, signing_key
from wormfs.core.auth.oidc import Claims
from wormfs.core.errors import ProviderError, RefusedError
from wormfs.security.oidc.client import OidcClient
from wormfs.settings.loader import Override, load
from wormfs.settings.oidc import OidcConfig

DISCOVERY = "/.well-known/openid-configuration"


def client_of(company, **changes):
    given = [Override((key,), value, key) for key, value in company.settings(**changes).items()]
    return OidcClient(load(OidcConfig, file=None, overrides=given))


async def answer_for(company, client, changed=""):
    company.employ("7", "design", "choir", name="anna")
    url = await client.login_url("cookie", CALLBACK)
    return company.visit(re.sub(f"&{changed}=[^&]+", f"&{changed}={'A' * 43}", url), "7")


@pytest.mark.parametrize("changes", [{}, {"client_id": "public", "client_secret_file": ""}])
async def test_another_process_finishes_a_login_but_only_once(company, changes):
    query, other = await answer_for(company, client_of(company, **changes)), client_of(company, **changes)
    user, grant = await other.redeem("cookie", CALLBACK, query)
    assert user == Claims("7", "anna", ("design",))
    with pytest.raises(RefusedError, match="claim aud"):
        await other.tokens.access_token(grant.id_token)
    with pytest.raises(RefusedError, match="another user"):
        await other.refreshed_user("8", await other.refresh(grant.refresh_token))
    with pytest.raises(RefusedError, match="does not accept"):
        await other.redeem("cookie", CALLBACK, query)


@pytest.mark.parametrize(
    ("changed", "why"),
    [("state", "not begun in this browser"), ("nonce", "claim nonce"), ("code_challenge", "does not accept")],
)
async def test_an_answer_to_another_request_is_refused(company, changed, why):
    client = client_of(company)
    query = await answer_for(company, client, changed)
    with pytest.raises(RefusedError, match=why):
        await client.redeem("cookie", CALLBACK, query)


async def test_answers_of_another_issuer_or_about_another_user_are_refused(company):
    client = client_of(company)
    query = await answer_for(company, client)
    with pytest.raises(RefusedError, match="another provider"):
        await client.redeem("cookie", CALLBACK, query.replace("iss=", "iss=x"))
    with company.having(answers={"/me": '{"sub": "8"}'}), pytest.raises(RefusedError, match="another user"):
        await client.redeem("cookie", CALLBACK, query)


async def test_only_a_current_access_token_for_this_cluster_passes(company):
    tokens, good = client_of(company).tokens, company.robot_token()
    assert (await tokens.access_token(good))["sub"] == "robot"

    def with_header(header):
        return (
            base64.urlsafe_b64encode(json.dumps(header).encode()).decode().rstrip("=")
            + good[good.index(".") :]
        )

    for token, why in (
        (company.robot_token("urn:another"), "claim aud"),
        (company.signed(iss="another"), "claim iss"),
        (company.signed(exp=1000), "expired"),
        (company.signed(exp=None), "claim exp"),
        (company.signed(exp=10**30), "no seconds"),
        (company.signed(nbf=1 << 32), "claim nbf"),
        (company.signed(iat=1 << 32), "claim iat"),
        (company.signed(sub=""), "claim sub"),
        (company.signed(typ="ID"), "another kind"),
        (with_header({"alg": "RS256"}), "no current key"),
        (with_header({"alg": "none"}), "algorithm"),
        (with_header({"alg": "HS256"}), "algorithm"),
        (with_header(["alg"]), "no signed JWT"),
        ("eyé", "no signed JWT"),
        (good * 40, "16384 bytes"),
    ):
        with pytest.raises(RefusedError, match=why):
            await tokens.access_token(token)
    with pytest.raises(RefusedError, match="takes no access tokens"):
        await client_of(company, audience="").tokens.access_token(good)


async def test_a_new_key_counts_at_once_and_outlasts_an_outage(company):
    client, old = client_of(company), company.robot_token()
    await client.tokens.access_token(old)
    company.set(keys=[signing_key()])
    new = company.robot_token()
    await client.tokens.access_token(new)
    with pytest.raises(RefusedError, match="no current key"):
        await client.tokens.access_token(old)
    with company.having(down="/"):
        with pytest.raises(ProviderError, match="does not answer"):
            await client.provider.fetch()
        await client.tokens.access_token(new)


async def test_wrong_settings_and_odd_answers_are_named(company):
    async def log_in(client):
        await client.redeem("cookie", CALLBACK, await answer_for(company, client))

    plain = json.dumps(
        {"issuer": company.issuer, "authorization_endpoint": company.issuer.replace("s:", ":")}
    )
    (company.folder / "wrong").write_text("wrong")
    for changes, answers, why in (
        ({"ca_file": ""}, {}, "not trusted .* check oidc.ca_file"),
        ({"ca_file": str(company.folder / "gone")}, {}, "No such file"),
        ({"issuer": f"{company.issuer}/"}, {}, "calls itself"),
        ({"client_secret_file": str(company.folder / "gone")}, {}, "cannot be read"),
        ({"client_secret_file": str(company.folder / "wrong")}, {}, "invalid_client"),
        ({}, {DISCOVERY: "<html>"}, "no usable JSON"),
        ({}, {DISCOVERY: " " * (2 << 20)}, "more than 1048576 bytes"),
        ({}, {DISCOVERY: plain}, "authorization_endpoint is no https"),
        ({}, {"/jwks": '{"keys": [1, {}, {"kty": "RSA"}, {"kty": "new"}]}'}, "no signing key"),
        ({}, {"/token": "[]"}, "gives no token"),
    ):
        with company.having(answers=answers), pytest.raises(ProviderError, match=why):
            await log_in(client_of(company, **changes))


@pytest.mark.parametrize(
    ("claims", "groups"),
    [
        ({"realm": {"roles": ["staff", {}]}}, ("staff",)),
        ({"realm.roles": "staff"}, ("staff",)),
        ({"realm.roles": "former-staff"}, ()),
        ({"realm": 1}, None),
    ],
)
def test_forms_of_the_groups_claim(company, claims, groups):
    tokens = client_of(company, groups_claim="realm.roles").tokens
    assert tokens.user_in({"sub": "7", **claims}).groups == groups
