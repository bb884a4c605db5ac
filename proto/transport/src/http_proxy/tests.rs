use super::{tunnel::read_status, *};
use crate::limits::TUNNEL_RESPONSE_BYTES;

fn proxies(variables: &[(&str, &str)]) -> HttpProxies {
    HttpProxies::from_variables(|name| {
        variables.iter().find(|(other, _)| *other == name).map(|(_, value)| (*value).to_owned())
    })
}

/// Returns the selected proxy, `direct` or the error.
fn route(variables: &[(&str, &str)], server: &str) -> String {
    match proxies(variables).select(&server.parse().unwrap()) {
        Ok(proxy) => proxy.map_or("direct".to_owned(), ToString::to_string),
        Err(error) => error.to_string(),
    }
}

#[test]
fn variables_have_the_precedence_of_curl() {
    let all = [
        ("https_proxy", "http://a:1"),
        ("HTTPS_PROXY", "HTTP://b:2/\r\n"),
        ("all_proxy", "http://[fd00::1]:3"),
        ("ALL_PROXY", "http://d"),
        ("HTTP_PROXY", "http://e:5"),
    ];
    let expected =
        ["a:1 (https_proxy)", "b:2 (HTTPS_PROXY)", "[fd00::1]:3 (all_proxy)", "d:80 (ALL_PROXY)", "direct"];
    for (unset, expected) in expected.into_iter().enumerate() {
        assert_eq!(route(&all[unset..], "https://node:7401"), expected);
    }
    assert_eq!(route(&[all[0], all[4]], "http://node:7401"), "direct");
    assert_eq!(route(&[("http_proxy", "http://f:6"), all[2]], "http://node:7401"), "f:6 (http_proxy)");
    assert_eq!(route(&[("https_proxy", "me:secret@g:7")], "https://node:7401"), "g:7 (https_proxy)");
    assert_eq!(route(&[("all_proxy", "socks5://p:1")], "https://node:7401"), "direct");
    assert_eq!(route(&[("https_proxy", " "), all[1]], "https://node:7401"), "b:2 (HTTPS_PROXY)");
}

#[test]
fn loopback_servers_ignore_even_an_invalid_proxy() {
    for host in
        ["localhost", "LOCALHOST.", "n1.localhost", "127.3.2.1", "[::1]", "[::ffff:127.0.0.1]", "0.0.0.0"]
    {
        assert_eq!(route(&[("http_proxy", "socks5://p:1")], &format!("http://{host}:7401")), "direct");
    }
}

#[test]
fn no_proxy_matches_domains_networks_and_ports() {
    for (list, host, is_direct) in [
        ("*", "10.1.2.3", true),
        ("example.com", "example.com", true),
        ("other, Example.COM", "n1.example.com.", true),
        ("other .example.com", "example.com", true),
        ("*.example.com", "n1.example.com", true),
        ("example.com", "badexample.com", false),
        ("n1.example.com", "example.com", false),
        ("example.com:7401", "example.com", true),
        ("example.com:443", "example.com", false),
        ("10.0.0.0/8", "10.1.2.3", true),
        ("10.0.0.0/16", "10.1.2.3", false),
        ("10.1.2.3:7401", "10.1.2.3", true),
        ("2.3", "10.1.2.3", false),
        ("fd00::1", "[fd00:0::1]", true),
        ("[fd00::1]:7401", "[fd00::1]", true),
        ("fd00::/8", "[fd00::1]", true),
        (",.,:,", "example.com", false),
    ] {
        let route =
            route(&[("https_proxy", "http://p:1"), ("NO_PROXY", list)], &format!("https://{host}:7401"));
        assert_eq!(route == "direct", is_direct, "{host} with {list}");
    }
}

#[test]
fn credentials_are_decoded_and_never_formatted() {
    for (userinfo, pair) in [("me:s%40cret", "me:s@cret"), ("me:s@c/r#t:%", "me:s@c/r#t:%"), ("me", "me:")] {
        let proxies = proxies(&[("https_proxy", &format!("http://{userinfo}@p:1"))]);
        let proxy = proxies.select(&"https://node:1".parse().unwrap()).unwrap().unwrap();
        assert_eq!(proxy.credentials, Some(STANDARD.encode(pair)));
        assert_eq!(format!("{proxy:?}"), "HttpProxy(p:1 (https_proxy))");
    }
}

#[test]
fn invalid_url_is_explained_without_its_value() {
    for (url, problem) in [
        ("https://me:secret@p:1", "TLS to a proxy"),
        ("socks5h://me:secret@p:1", "SOCKS"),
        ("me:secret://x@p:1", "unknown scheme"),
        ("http://me:secret", "invalid port"),
        ("http://me:secret@p:70000", "invalid port"),
        ("http://me:secret@", "host"),
        ("http://me:secret@:1", "host"),
        ("http://p/secret.pac", "has a path"),
    ] {
        let error = route(&[("https_proxy", url)], "https://node:7401");
        assert!(error.starts_with("https_proxy ") && error.contains(problem), "{url}: {error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

#[tokio::test]
async fn response_head_is_read_without_consuming_tunnel_bytes() {
    for head in ["HTTP/1.1 200 OK\r\nVia: p\r\n\r\n", "HTTP/1.0 200\n\n"] {
        let response = format!("{head}first frame");
        let mut rest = response.as_bytes();
        assert_eq!(read_status(&mut rest).await.unwrap(), 200);
        assert_eq!(rest, b"first frame");
    }
}

#[tokio::test]
async fn malformed_response_is_rejected() {
    let endless = format!("HTTP/1.1 200 OK\r\n{}", "a".repeat(TUNNEL_RESPONSE_BYTES));
    for (response, problem) in [
        ("", "closed"),
        ("HTTP/1.1 200 OK\r\n", "closed"),
        ("SSH-2.0", "not HTTP"),
        ("HTTP/1.1 2000\r\n\r\n", "not HTTP"),
        (&endless, "exceeds"),
    ] {
        let error = read_status(&mut response.as_bytes()).await.unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}
