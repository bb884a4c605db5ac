//! MQTT over WebSocket, served at `GET /mqtt` on the device port.
//!
//! Credentials arrive in CONNECT, so every well-formed handshake is accepted. The request is kept until
//! then, because a web page's origin determines which credentials it may use.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    response::Response,
    routing::any,
};

use super::{Mqtt, socket::Socket, web_stream::WebStream};
use crate::{api::websocket_upgrade::accept, listener::upgraded};

impl Mqtt {
    /// Returns the route for the device port.
    pub(crate) fn routes(self: Arc<Self>) -> Router {
        Router::new().route("/mqtt", any(upgrade)).with_state(self)
    }
}

async fn upgrade(State(mqtt): State<Arc<Mqtt>>, mut request: Request) -> Response {
    let accepted =
        accept(&mut request, "mqtt").or_else(|refused| accept(&mut request, "mqttv3.1").or(Err(refused)));
    let accepted = match accepted {
        Ok(accepted) => accepted,
        Err(refused) => return refused.into(),
    };
    let upgrade = hyper::upgrade::on(&mut request);
    let request = request.map(drop);
    tokio::spawn(async move {
        let Some(connection) = upgraded::connection(upgrade).await else { return };
        let peer = connection.peer().clone();
        mqtt.handshake(Socket::Right(WebStream::new(connection)), peer, Some(request)).await;
    });
    accepted.response(None)
}
