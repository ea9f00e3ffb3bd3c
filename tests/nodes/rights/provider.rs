//! An identity provider that signs whatever a test wants. `tests/outside/issuers` has a real one.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::{
    routing::{get, post},
    Json, Router,
};
use balsa::common::clock::Clock;
use base64::prelude::{Engine, BASE64_URL_SAFE_NO_PAD as BASE64};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{json, Value};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

#[derive(Default)]
pub struct Endpoint {
    /// Without any, it is down.
    pub keys: Vec<u8>,
    pub authorization: Option<&'static str>,
    pub fetches: u64,
    /// The next responses to client credentials; `None` is an outage.
    pub tokens: VecDeque<Option<String>>,
}

pub struct Provider {
    pub url: String,
    endpoint: Arc<Mutex<Endpoint>>,
}

fn key(number: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap()
}

async fn keys(State(endpoint): State<Arc<Mutex<Endpoint>>>, headers: HeaderMap) -> Result<Json<Value>, StatusCode> {
    let mut endpoint = endpoint.lock().unwrap();
    endpoint.fetches += 1;
    let public = |it: &u8| json!({"kid": it.to_string(), "kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key(*it).public_key())});
    match &endpoint.keys[..] {
        _ if headers.get("authorization").map(|it| it.to_str().unwrap()) != endpoint.authorization => {
            Err(StatusCode::UNAUTHORIZED)
        }
        [] => Err(StatusCode::BAD_GATEWAY),
        keys => Ok(Json(json!({"keys": Vec::from_iter(keys.iter().map(public))}))),
    }
}

async fn token(State(endpoint): State<Arc<Mutex<Endpoint>>>) -> Result<Json<Value>, StatusCode> {
    let token = endpoint.lock().unwrap().tokens.pop_front().flatten().ok_or(StatusCode::BAD_GATEWAY)?;
    Ok(Json(json!({"access_token": token, "expires_in": 3_000})))
}

pub fn in_seconds(seconds: f64) -> f64 {
    Clock::default().now().0 as f64 / 1e3 + seconds
}

impl Provider {
    /// With key 1.
    pub async fn start() -> Provider {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let endpoint = Arc::new(Mutex::new(Endpoint { keys: vec![1], ..Endpoint::default() }));
        let configuration = Json(json!({"issuer": url, "jwks_uri": format!("{url}/keys")}));
        let routes = Router::new().route("/.well-known/openid-configuration", get(configuration));
        let routes = routes.route("/keys", get(keys)).route("/token", post(token)).with_state(endpoint.clone());
        tokio::spawn(async { axum::serve(listener, routes).await });
        Provider { url, endpoint }
    }

    pub fn endpoint(&self) -> MutexGuard<'_, Endpoint> {
        self.endpoint.lock().unwrap()
    }

    /// For `ann` of the group `devs`, unless `changes` says otherwise.
    pub fn token(&self, signer: u8, changes: Value) -> String {
        self.token_with(json!({"alg": "EdDSA", "kid": signer.to_string()}), signer, changes)
    }

    pub fn token_with(&self, header: Value, signer: u8, changes: Value) -> String {
        let mut claims =
            json!({"iss": self.url, "aud": "balsa", "sub": "ann", "groups": ["devs"], "exp": in_seconds(3e3)});
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let message = [&header, &claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = (header["alg"] != "none").then(|| BASE64.encode(key(signer).sign(message.as_bytes())));
        format!("{message}.{}", signature.unwrap_or_default())
    }
}
