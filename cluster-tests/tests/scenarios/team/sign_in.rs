//! Sign-in through a provider.

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use fleet_cluster_tests::cluster::Cluster;
use fleet_cluster_tests::wait;
use ring::signature::KeyPair as _;
use serde_json::json;

use super::gitea::{Browser, Gitea, between};
use super::{add_certificate, ci, laptop, prints, refused, servers, with_input};

const HOST: &str = "localhost";

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_a_group_signs_in_with_gitea() -> Result<()> {
    let cluster = Cluster::start(2).await?;
    let Some(gitea) = Gitea::start(&cluster).await? else {
        fleet_testing::skip("Gitea is not installed; ./dev test --rest installs it");
        return cluster.end();
    };
    let origin = format!("http://{}", cluster.nodes[1].http());
    let start = format!("{origin}/.well-known/fleet/login");
    gitea.post("orgs", &json!({"username": "acme"}))?;
    let client = json!({"name": "fleet", "confidential_client": true, "redirect_uris": [format!("{start}/gitea/callback")]});
    let client = gitea.post("user/applications/oauth2", &client)?;
    let (id, secret) = client["client_id"]
        .as_str()
        .zip(client["client_secret"].as_str())
        .context("no client")?;
    let add = format!(
        "sso add gitea --issuer {} --client-id {id} --url {origin} --require-group acme",
        gitea.url
    );
    with_input(&cluster, &cluster.cli, secret)?
        .line(&add)
        .await?;
    cluster.cli.line("apps create shop").await?;
    cluster
        .cli
        .line("access grant group:gitea:acme viewer shop")
        .await?;

    let sign_in = |user| {
        let browser = Browser::new(&cluster);
        gitea.sign_in(
            &browser,
            between(&browser.open(&start, &[])?, "href=\"", "\"")?,
            user,
        )
    };
    let page = sign_in("ada")?;
    let ada = with_input(
        &cluster,
        &laptop(&cluster, "ada")?,
        between(&page, "<pre>", "</pre>")?,
    )?;
    prints(
        &ada,
        &format!("login {origin}"),
        &[
            &start,
            "ada@gitea",
            "viewer on shop, through group:gitea:acme",
        ],
    )
    .await?;
    prints(&ada, "apps", &["shop"]).await?;
    refused(&ada, "login", &[&start, "invitation was used"]).await?;
    prints(
        &cluster.cli,
        "audit --user ada@gitea",
        &["SignIn.Provider", "SignIn.Redeem"],
    )
    .await?;

    let page = sign_in("bob")?;
    ensure!(
        page.contains("none of the groups") && !page.contains("fleet://"),
        "{page}"
    );
    cluster.cli.line("user remove ada@gitea").await?;
    refused(&ada, "apps", &[]).await?;
    let page = sign_in("ada")?;
    ensure!(
        page.contains("was removed from this cluster") && !page.contains("fleet://"),
        "{page}"
    );
    cluster.cli.line("user unblock ada@gitea").await?;
    ensure!(sign_in("ada")?.contains("Signed in as ada@gitea"));
    drop(gitea);
    cluster.end()
}

/// The server has the requests and responses of GitHub Enterprise Server.
#[tokio::test(flavor = "multi_thread")]
async fn a_github_account_is_known_by_its_id_and_a_callback_needs_its_browser() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let github = servers::http(|_, request| {
        let (id, login) = servers::header(&request, "authorization")
            .trim_start_matches("Bearer ")
            .split_once('-')
            .unwrap_or_default();
        let acme = json!({"id": 9, "login": "Acme"});
        (
            200,
            match request.uri().path() {
                "/login/oauth/access_token" if request.body().contains("client_secret=secret") => {
                    json!({"access_token": between(request.body(), "&code=", "&").ok()})
                }
                "/api/v3/user" => json!({"id": id.parse::<u64>().ok(), "login": login}),
                "/api/v3/user/orgs" => json!([acme]),
                "/api/v3/user/teams" => json!([{"slug": "web", "organization": acme}]),
                _ => json!({"error": "incorrect_client_credentials"}),
            },
        )
    })
    .await?;
    let origin = format!("https://{HOST}:{}", cluster.nodes[0].https().port());
    let (certificate, _) = add_certificate(&cluster, HOST).await?;
    let add = format!(
        "sso add hub --github --issuer {github} --client-id id --url {origin} --require-group ACME/web"
    );
    with_input(&cluster, &cluster.cli, "secret")?
        .line(&add)
        .await?;

    let (browser, link) = (
        Browser::new(&cluster),
        format!("{origin}/.well-known/fleet/login/hub"),
    );
    let trust = ["--cacert", &certificate, "--ipv4", "--include"];
    wait::until("the certificate", async || browser.open(&link, &trust)).await?;
    let of_app = add.replace(&origin, "https://web.prod.shop.localhost");
    refused(
        &with_input(&cluster, &cluster.cli, "secret")?,
        &of_app,
        &["is a host of apps"],
    )
    .await?;
    let callback = |query: &str| {
        let redirect = browser.open(&link, &trust)?;
        anyhow::Ok(format!(
            "{link}/callback?state={}&{query}",
            between(&redirect, "state=", "&")?
        ))
    };
    for (query, expected) in [
        ("code=1-Ada", "Signed in as ada@hub"),
        ("code=1-renamed", "Signed in as ada@hub"),
        ("code=2-ada", "Signed in as ada-2@hub"),
        (
            "error=%3Cscript%3E",
            "refused the sign-in: &#60;script&#62;",
        ),
    ] {
        let page = browser.open(&callback(query)?, &trust)?;
        ensure!(page.contains(expected), "{page}");
    }
    let redirect = browser.open(&format!("{link}/dashboard"), &trust)?;
    let state = between(&redirect, "state=", "&")?;
    let redirect = browser.open(&format!("{link}/callback?state={state}&code=1-ada"), &trust)?;
    ensure!(
        between(&redirect, "location: http://dashboard.localhost:", "\r")?
            .contains("/#code=fleet_")
    );
    let (earlier, current) = (callback("code=1-ada")?, callback("code=1-ada")?);
    for page in [
        browser.open(&earlier, &trust)?,
        Browser::new(&cluster).open(&current, &trust)?,
    ] {
        ensure!(page.contains("began in another browser"), "{page}");
    }
    cluster.end()
}

/// The code of this provider is the claims of its ID token.
#[tokio::test(flavor = "multi_thread")]
async fn groups_are_read_from_each_claim_and_missing_ones_are_explained() -> Result<()> {
    let (cluster, key) = (Cluster::start(1).await?, ci::key(1)?);
    let issuer = servers::http(move |url, request| {
        let body = match request.uri().path() {
            "/keys" => json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": BASE64.encode(key.public_key())}]}),
            "/token" => {
                let code = between(request.body(), "&code=", "&").unwrap_or_default();
                let claims = serde_json::from_slice(&BASE64.decode(code).unwrap_or_default());
                json!({"access_token": "", "id_token": ci::sign(&key, claims.unwrap_or_default())})
            }
            _ => json!({"issuer": url, "jwks_uri": format!("{url}/keys"), "authorization_endpoint": url, "token_endpoint": format!("{url}/token")}),
        };
        (200, body)
    })
    .await?;
    let origin = format!("http://{}", cluster.nodes[0].http());
    let add = format!("sso add corp --issuer {issuer} --client-id id --url {origin}");
    let (cli, browser) = (
        with_input(&cluster, &cluster.cli, "secret")?,
        Browser::new(&cluster),
    );
    cli.line(&add).await?;
    cli.line("access grant group:corp:web viewer *").await?;
    let link = format!("{origin}/.well-known/fleet/login/corp");
    let required = " --require-group web";
    for (option, mut claims, expected) in [
        (
            "",
            json!({}),
            "You have no role. The provider has sent no groups",
        ),
        (required, json!({"cognito:groups": ["web"]}), "Signed in"),
        (required, json!({"groups": "web"}), "Signed in"),
        (
            required,
            json!({"_claim_names": {"groups": "src1"}}),
            "too many",
        ),
    ] {
        cli.line(&format!("{add}{option}")).await?;
        let redirect = browser.open(&link, &["--include"])?;
        claims["nonce"] = between(&redirect, "nonce=", "&")?.into();
        (claims["iss"], claims["aud"]) = (issuer.as_str().into(), "id".into());
        let (state, code) = (
            between(&redirect, "state=", "&")?,
            BASE64.encode(claims.to_string()),
        );
        let page = browser.open(&format!("{link}/callback?state={state}&code={code}"), &[])?;
        ensure!(page.contains(expected), "{claims}: {page}");
    }
    cluster.end()
}
