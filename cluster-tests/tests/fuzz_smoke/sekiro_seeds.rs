//! Valid inputs for the parsers of the Sekiro listener. Each reply seed exists twice, for the call
//! sequence numbers 2 and 3.

/// `{"b":1,"a":2}`, compressed with gzip.
const GZIP: &[u8] = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x02\x03\xab\x56\x4a\x52\xb2\x32\xd4\x51\x4a\x54\
    \xb2\x32\xaa\x05\x00\x52\xd2\x03\x11\x0d\x00\x00\x00";

/// Returns caller requests, each with a content type, query and body.
pub(crate) fn requests() -> Vec<Vec<u8>> {
    let requests: [&[u8]; 4] = [
        br#"application/json
group=a&q=%E4%B8%AD+b
{"sekiro_token":"t","\ud83d":[1.0,{"a":"\u4e2d\n"}],"group":null}"#,
        b"application/x-www-form-urlencoded; charset=GBK\n\na=%D6%D0\xce\xc4&sekiro_token=t&b",
        b"application/json; charset=\"ISO-8859-1\"\na\n{\"a\":\"caf\xe9\"}",
        b"application/json; charset=UTF-16\n\n\xff\xfe{\0\"\0\x3d\xd8\x00\xde\"\0:\x001\0}\0",
    ];
    requests.map(Vec::from).into()
}

fn reply(number: i32, headers: &[(&str, &str)], data: &[u8]) -> Vec<u8> {
    let mut body = [&[0x11][..], &number.to_be_bytes(), &[headers.len() as u8]].concat();
    for text in headers.iter().flat_map(|(key, value)| [key, value]) {
        body.push(text.len() as u8);
        body.extend(text.as_bytes());
    }
    body.extend(data);
    [&b"sekiro01"[..], &(body.len() as u32).to_be_bytes(), &body].concat()
}

/// Returns device packets that cover envelopes, gzip, a charset and streams.
pub(crate) fn packets() -> Vec<Vec<u8>> {
    let of_type = |content_type| ("PAYLOAD_CONTENT_TYPE", content_type);
    let envelope = of_type("CONTENT_TYPE_SEKIRO_FAST_JSON");
    let data = b"\0\0\0\0\0\0\0\x02ok\0\0\0\x03[1]";
    let seeds = [2, 3].map(|number| {
        let part = reply(number, &[envelope, ("SEGMENT_STREAM_FLAG", "true")], data);
        let last = reply(number, &[envelope], data);
        [
            [part.clone(), part, last.clone()].concat(),
            last,
            reply(number, &[of_type("application/json"), ("COMPRESS_METHOD", "COMPRESS_METHOD_GZIP")], GZIP),
            reply(number, &[of_type("application/json;charset=gbk")], b"{\"a\":\"\xd6\xd0\"}"),
        ]
    });
    seeds.concat()
}

/// Returns complete and fragmented replies of a web device.
pub(crate) fn pages() -> Vec<Vec<u8>> {
    let seeds = [2, 3].map(|number| {
        let fragment = |index: u8, is_base64: bool, content: &str| {
            let place = format!(r#""__sekiro_seq__":{number},"__sekiro_frame_total":2,"__sekiro_index":{index}"#);
            format!(
                r#"{{"__sekiro_is_frame":true,{place},"__sekiro_base64":{is_base64},"__sekiro_content":"{content}"}}"#
            )
        };
        [
            format!(r#"{{"z":[{{"b":1e9,"a":{{}}}},[]],"\ud83d":"\u4e2d\"","status":0,"__sekiro_seq__":{number}}}"#),
            [fragment(1, false, r#"\ude00\"}"#), fragment(0, false, r#"{\"a\":\"\ud83d"#)].join("\n"),
            [fragment(0, true, "eyJh"), fragment(1, true, "IjoxfQ==")].join("\n"),
        ]
        .map(String::into_bytes)
    });
    seeds.concat()
}
