//! Valid conversations of MQTT clients.

fn string(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

fn packet(first_byte: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    let mut packet = vec![first_byte];
    prost::encoding::encode_varint(body.len() as u64, &mut packet);
    [packet, body].concat()
}

/// Returns conversations in MQTT 3.1.1 and 5 that together use every packet a client may send.
pub(crate) fn clients() -> Vec<Vec<u8>> {
    [4, 5].into_iter().flat_map(conversations).collect()
}

fn conversations(level: u8) -> [Vec<u8>; 3] {
    let properties =
        |bytes: &[u8]| if level == 5 { [&[bytes.len() as u8], bytes].concat() } else { Vec::new() };
    let none = properties(&[]);
    let content_type_and_user_property =
        properties(&[vec![3], string("a/b"), vec![0x26], string("k"), string("v")].concat());
    let session_expiry_and_maximum_packet_size = properties(&[0x11, 0, 0, 0, 9, 0x27, 0, 0, 1, 0]);
    let will = [content_type_and_user_property.clone(), string("gone"), string("bye")].concat();
    let connect = packet(
        0x10,
        &[
            &string("MQTT"),
            &[level, 0xce, 0, 60],
            &session_expiry_and_maximum_packet_size,
            &string("board-1"),
            &will,
            &string("lab/boards?actions=echo,led&capacity=2&max_packet=256&site=hz%201"),
            &string("token"),
        ],
    );
    let subscribe =
        packet(0x82, &[&[0, 1], &properties(&[0x0b, 7]), &string("call/+/echo"), &[1], &string("#"), &[0]]);
    let replies = [
        packet(0x30, &[&string("reply/000000000002"), &content_type_and_user_property, b"reply"]),
        packet(0x32, &[&string("error/000000000003"), &[0, 2], &none, b"no paper"]),
        vec![0xe0, 0],
    ];
    let events = [
        packet(0x35, &[&string("door"), &[0, 3], &none, &[b'x'; 200]]),
        packet(0x62, &[&[0, 3]]),
        vec![0xc0, 0],
    ];
    let leaving = [
        packet(0x30, &[&string("busy/000000000002"), &none]),
        packet(0xa2, &[&[0, 4], &none, &string("#")]),
        packet(0xe0, &[if level == 5 { &[4, 0] } else { &[] }]),
    ];
    [replies, events, leaving].map(|rest| [connect.clone(), subscribe.clone(), rest.concat()].concat())
}
