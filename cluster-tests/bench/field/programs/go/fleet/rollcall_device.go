package main

import (
	"fmt"
	"math/rand/v2"
	"net/http"

	"github.com/gorilla/websocket"
	"google.golang.org/protobuf/encoding/protowire"
)

// Field numbers from proto/rollcall/device/v1/device.proto.
const (
	frameSlot = 1

	requestHello  = 2
	requestAttach = 3
	requestResult = 6
	requestPong   = 11

	responseWelcome  = 2
	responseAttached = 3
	responseCall     = 5
	responseCancel   = 8
	responsePing     = 9

	helloProtocolMin = 1
	helloProtocolMax = 2

	attachDeviceID = 2
	attachInstance = 3
	attachNumber   = 4
	attachProfile  = 5

	profileGroups   = 1
	profileActions  = 3
	profileCapacity = 4

	// A result repeats the fields of its call up to this one: the tag, the token and the epoch.
	callEpoch          = 3
	callPayload        = 7
	resultPayload      = 4
	resultPayloadBytes = 5
)

// A message is an encoded protobuf message.
type message []byte

func (m message) withBytes(number protowire.Number, value []byte) message {
	return protowire.AppendBytes(protowire.AppendTag(m, number, protowire.BytesType), value)
}

func (m message) withInt(number protowire.Number, value uint64) message {
	return protowire.AppendVarint(protowire.AppendTag(m, number, protowire.VarintType), value)
}

// cut returns the number and the encoding of the first field, and the remaining fields.
func (m message) cut() (number protowire.Number, field, rest message) {
	number, _, length := protowire.ConsumeField(m)
	must(0, protowire.ParseError(length))
	return number, m[:length], m[length:]
}

// contents returns the value of a message that consists of one length-delimited field.
func (m message) contents() message {
	_, _, length := protowire.ConsumeTag(m)
	value, _ := protowire.ConsumeBytes(m[length:])
	return value
}

// serveRollcall speaks as little of the device protocol as an echo needs.
func (d *device) serveRollcall() error {
	dialer := websocket.Dialer{TLSClientConfig: d.tls, Subprotocols: []string{"rollcall.device.v1"}}
	conn, _, err := dialer.Dial("wss://"+d.server+"/v1/attach", http.Header{"Authorization": {"Bearer " + *token}})
	if err != nil {
		return err
	}
	defer conn.Close()
	send := func(slot uint64, kind protowire.Number, body message) {
		frame := make(message, 0, len(body)+8).withInt(frameSlot, slot).withBytes(kind, body)
		conn.WriteMessage(websocket.BinaryMessage, frame)
	}
	send(0, requestHello, message{}.withInt(helloProtocolMin, 1).withInt(helloProtocolMax, 1))
	profile := message{}.withBytes(profileGroups, []byte("fleet")).withBytes(profileActions, []byte("echo"))
	send(1, requestAttach, message{}.withBytes(attachDeviceID, []byte(d.id)).withInt(attachInstance, rand.Uint64()).
		withInt(attachNumber, 1).withBytes(attachProfile, profile.withInt(profileCapacity, 64)))
	for {
		_, frame, err := conn.ReadMessage()
		if err != nil {
			return err
		}
		kind, field, rest := message(frame).cut()
		if kind == frameSlot {
			kind, field, _ = rest.cut()
		}
		switch kind {
		case responseAttached:
			d.ready()
		case responseCall:
			d.fleet.reply(func() { send(1, requestResult, echo(field.contents())) })
		case responsePing:
			send(0, requestPong, field.contents())
		case responseWelcome, responseCancel:
		default:
			return fmt.Errorf("received frame %d: %q", kind, field)
		}
	}
}

func echo(call message) message {
	result := make(message, 0, len(call))
	for len(call) > 0 {
		number, field, rest := call.cut()
		if call = rest; number <= callEpoch {
			result = append(result, field...)
		} else if number == callPayload {
			data := field.contents()
			result = result.withBytes(resultPayload, data).withInt(resultPayloadBytes, uint64(len(data)))
		}
	}
	return result
}
