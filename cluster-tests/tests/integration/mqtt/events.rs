//! Tests MQTT devices that exceed their rate of events.

use rollcall_cluster_tests::{MqttConnect, MqttDevice, Subscriber};
use rollcall_testkit::link::{Link, LinkProfile};

use super::CLUSTER;

#[tokio::test(flavor = "multi_thread")]
async fn every_acknowledged_reading_reaches_the_subscriber() -> anyhow::Result<()> {
    const READINGS: u16 = 1_400;
    let cluster = CLUSTER.acquire().await?;
    let flush = async |name: &str, profile| {
        let link = Link::new(profile);
        let address = link.route(cluster.nodes[0].mqtt_socket().await?)?;
        let mut subscriber = Subscriber::to_topic(&cluster.nodes[1], name, "kwh").await?;
        let mut device = MqttDevice::attach(address, MqttConnect::new(name, name)).await?;
        for id in 1..=READINGS {
            device.publish_with_id("kwh", id, id.to_string().as_bytes()).await?;
        }
        for id in 1..=READINGS {
            device.acknowledged(id).await?;
            assert_eq!(subscriber.next().await?.payload, id.to_string());
        }
        anyhow::Ok(())
    };
    tokio::try_join!(flush("flush-lan", LinkProfile::LAN), flush("flush-mobile", LinkProfile::MOBILE))?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn retransmission_that_crosses_a_delayed_acknowledgement_is_no_second_event() -> anyhow::Result<()> {
    const READINGS: u16 = 1_200;
    let reading = |first_byte: u8, id: u16, value: u8| {
        [&[first_byte, 6, 0, 1, b't'][..], &id.to_be_bytes(), &[value]].concat()
    };
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let mut subscriber = Subscriber::to_topic(node, "impatient", "t").await?;
    let mut device =
        MqttDevice::attach(node.mqtt_socket().await?, MqttConnect::new("impatient", "impatient")).await?;
    device.send(&(1..=READINGS).flat_map(|id| reading(0x32, id, b'a')).collect::<Vec<_>>()).await?;
    for id in 1..=READINGS {
        device.acknowledged(id).await?;
        subscriber.next().await?;
    }
    // A copy, another message with the DUP flag, and a new message that equals the original.
    for (first_byte, value) in [(0x3a, b'a'), (0x3a, b'b'), (0x32, b'a')] {
        device.send(&reading(first_byte, READINGS, value)).await?;
        device.acknowledged(READINGS).await?;
    }
    assert_eq!([subscriber.next().await?.payload, subscriber.next().await?.payload], ["b", "a"]);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn qos_2_message_that_is_resent_to_another_node_is_one_event() -> anyhow::Result<()> {
    let sale = |first_byte: u8, id: u8, value: u8| [first_byte, 6, 0, 1, b't', 0, id, value];
    let cluster = CLUSTER.acquire().await?;
    let mut subscriber = Subscriber::to_topic(&cluster.nodes[0], "roaming", "t").await?;
    let attach = async |node: usize| {
        let address = cluster.nodes[node].mqtt_socket().await?;
        MqttDevice::attach(address, MqttConnect::new("roaming", "roaming")).await
    };
    let mut device = attach(0).await?;
    device.send(&[sale(0x34, 1, b'a'), sale(0x34, 2, b'b')].concat()).await?;
    assert_eq!([subscriber.next().await?.payload, subscriber.next().await?.payload], ["a", "b"]);
    device.reset()?;

    // The client has received the first PUBREC, and its third message has never arrived.
    let mut device = attach(1).await?;
    device.send(&[&[0x62, 2, 0, 1][..], &sale(0x3c, 2, b'b'), &sale(0x3c, 3, b'c')].concat()).await?;
    assert_eq!(subscriber.next().await?.payload, "c");
    device.reset()?;

    // The first node must not remember the identifier that was released on the second.
    let mut device = attach(0).await?;
    device.send(&[sale(0x3c, 3, b'c'), sale(0x3c, 1, b'a')].concat()).await?;
    assert_eq!(subscriber.next().await?.payload, "a");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_user_property_keeps_all_of_its_values() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let mut subscriber = Subscriber::to_topic(node, "tags", "t").await?;
    let connect = b"\x10\x17\0\x04MQTT\x05\x82\0\0\0\0\x04tags\0\x04tags";
    let (mut device, _) = MqttDevice::connect(node.mqtt_socket().await?, connect).await?;
    device.send(b"\x30\x12\0\x01t\x0e\x26\0\x01k\0\x01y\x26\0\x01k\0\x01x").await?;
    assert_eq!(subscriber.next().await?.metadata["k"], "y, x");
    cluster.finish().await
}
