//! The issuers that offer sign-in, as a node lists them at `GET /v1/login`.

use http::Request;
use oauth2::url::Url;
use rollcall_proto::control::escape;
use rollcall_transport::Access;
use serde::Deserialize;

use super::{refused, web::Web};
use crate::cli::{CliError, limits::CLIENT_CONNECT};

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Issuer {
    pub(super) name: String,
    pub(super) client_id: String,
    pub(super) scopes: Vec<String>,
    pub(super) token_endpoint: Option<Url>,
    pub(super) device_authorization_endpoint: Option<Url>,
    pub(super) revocation_endpoint: Option<Url>,
    /// Why the node could not discover the endpoints.
    pub(super) error: Option<String>,
}

#[derive(Deserialize)]
struct Listing {
    issuers: Vec<Issuer>,
}

/// Returns the first of `addresses` that lists issuers, and its list.
pub(super) async fn fetch<'a>(
    addresses: &'a [String],
    access: &Access,
) -> Result<(&'a str, Vec<Issuer>), CliError> {
    let connector = access.connector().until_stalled(CLIENT_CONNECT);
    let web = Web::new(connector.clone());
    let mut unreachable = Vec::new();
    let mut unsupported = None;
    for address in addresses {
        let url = format!("{}/v1/login", connector.url(address).trim_end_matches('/'));
        let request = Request::get(&url)
            .body(Vec::new())
            .map_err(|error| CliError::Usage(format!("`{address}` is not a URL: {error}")))?;
        match web.send(request).await {
            Ok(response) => match serde_json::from_slice(response.body()) {
                Ok(Listing { issuers }) => return Ok((address, issuers)),
                Err(_) => {
                    unsupported = Some(refused(format!(
                        "{url} returned no list of issuers (HTTP {}): check that this is the API address of a node",
                        response.status()
                    )));
                }
            },
            Err(error) => unreachable.push((address.clone(), error.to_string())),
        }
    }
    Err(unsupported.unwrap_or(CliError::Unreachable(unreachable)))
}

/// Returns the issuer called `name`, or else the only one.
pub(super) fn choose(mut issuers: Vec<Issuer>, name: Option<&str>) -> Result<Issuer, CliError> {
    if issuers.is_empty() {
        return Err(refused("the cluster offers no sign-in: no issuer in its access rules has `login`"));
    }
    let names = issuers.iter().map(|issuer| escape(&issuer.name)).collect::<Vec<_>>().join(", ");
    issuers.retain(|issuer| name.is_none_or(|name| name == issuer.name));
    let problem = match (<[Issuer; 1]>::try_from(issuers), name) {
        (Ok([only]), _) => return Ok(only),
        (Err(_), Some(name)) => format!("no issuer called `{}` offers sign-in", escape(name)),
        (Err(_), None) => "several issuers offer sign-in".to_owned(),
    };
    Err(CliError::Usage(format!("{problem}: set --issuer to one of: {names}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn issuer_must_be_named_unless_it_is_the_only_one() {
        let chosen = |names: &[&str], name| {
            let issuers = names.iter().map(|name| Issuer { name: name.to_string(), ..Issuer::default() });
            choose(issuers.collect(), name).map_or_else(|error| error.to_string(), |issuer| issuer.name)
        };
        assert_eq!(chosen(&["corp"], None), "corp");
        assert_eq!(chosen(&["corp", "lab"], Some("lab")), "lab");
        assert!(chosen(&["corp", "lab"], None).ends_with("one of: corp, lab"));
        assert!(chosen(&["corp"], Some("lab")).starts_with("no issuer called `lab`"));
        assert!(chosen(&[], None).contains("offers no sign-in"));
    }
}
