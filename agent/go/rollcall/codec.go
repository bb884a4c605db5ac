package rollcall

// Calls and replies are encoded by hand, because the generated types need many more allocations
// per call. The field numbers are those of invoke.proto, and tests compare both encodings.

import (
	"bytes"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

// The kinds of InvokeStreamRequest.
const (
	frameCall   = 2
	frameCancel = 3
	framePacket = 4
)

var errMalformed = errors.New("the node sent a malformed message")

// rawMessages makes a gRPC request send a mem.BufferSlice, which gRPC frees, and receive into a *[]byte.
var rawMessages = grpc.ForceCodecV2(rawCodec{})

// The buffers of messages are reused, because each garbage collection scans the stack of every waiting call.
var packetPool = mem.NewTieredBufferPool(4<<10, 16<<10, 2*packetBytes)

type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) { return v.(mem.BufferSlice), nil }

// Unmarshal overwrites the previous message in v, unless that is large enough for a reply to refer to it.
func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	message := v.(*[]byte)
	if len(*message) > copiedBytes {
		*message = nil
	}
	*message = slices.Grow((*message)[:0], data.Len())[:data.Len()]
	data.CopyTo(*message)
	return nil
}

// A wireRequest is the InvokeRequest of one attempt.
type wireRequest struct {
	*Request
	remaining  time.Duration
	acceptGzip bool
}

func (r wireRequest) appendTo(b []byte) []byte {
	b = appendBytes(b, 1, r.Namespace)
	b = appendBytes(b, 2, r.Group)
	b = appendBytes(b, 3, r.Action)
	b = appendBytes(b, 4, r.DeviceID)
	b = appendBytes(b, 6, r.ContentType)
	b = appendMap(b, 7, r.Metadata)
	b = appendMap(b, 8, r.Labels)
	b = appendBytes(b, 9, r.AffinityKey)
	b = appendBytes(b, 10, r.RequestID)
	b = appendNumber(b, 11, protowire.EncodeBool(r.Idempotent))
	b = appendDuration(b, 12, r.ConnectWait)
	b = appendDuration(b, 13, r.remaining)
	b = appendNumber(b, 14, r.MinIndex)
	b = appendNumber(b, 15, protowire.EncodeBool(r.acceptGzip))
	// The payload comes last, so that a growing buffer does not copy it again.
	return appendBytes(b, 5, r.Payload)
}

// appendFrame appends an entry of FramePacket.frames.
func appendFrame(b []byte, tag uint64, kind protowire.Number, content []byte) []byte {
	b = appendHeader(b, 1, 2+protowire.SizeVarint(tag)+protowire.SizeBytes(len(content)))
	b = appendNumber(b, 1, tag)
	return append(appendHeader(b, kind, len(content)), content...)
}

// packet returns an InvokeStreamRequest with a copy of the given frames.
func packet(frames []byte) mem.BufferSlice {
	return mem.BufferSlice{mem.SliceBuffer(appendHeader(nil, framePacket, len(frames))), mem.Copy(frames, packetPool)}
}

func appendHeader(b []byte, field protowire.Number, length int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.BytesType), uint64(length))
}

func appendBytes[T string | []byte](b []byte, field protowire.Number, value T) []byte {
	if len(value) == 0 {
		return b
	}
	return append(appendHeader(b, field, len(value)), value...)
}

func appendNumber(b []byte, field protowire.Number, value uint64) []byte {
	if value == 0 {
		return b
	}
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), value)
}

func appendDuration(b []byte, field protowire.Number, d time.Duration) []byte {
	seconds := appendNumber(make([]byte, 0, 24), 1, uint64(d/time.Second))
	return appendBytes(b, field, appendNumber(seconds, 2, uint64(d%time.Second)))
}

func appendMap(b []byte, field protowire.Number, entries map[string]string) []byte {
	for key, value := range entries {
		b = appendHeader(b, field, 2+protowire.SizeBytes(len(key))+protowire.SizeBytes(len(value)))
		b = append(appendHeader(b, 1, len(key)), key...)
		b = append(appendHeader(b, 2, len(value)), value...)
	}
	return b
}

// A scanner steps through the fields of a message. It stops at a malformed one, and leaves it in rest.
type scanner struct {
	rest   []byte
	field  protowire.Number
	number uint64
	bytes  []byte
}

func (s *scanner) next() bool {
	if len(s.rest) == 0 {
		return false
	}
	field, kind, n := protowire.ConsumeTag(s.rest)
	if n < 0 {
		return false
	}
	value := s.rest[n:]
	s.field, s.number, s.bytes = field, 0, nil
	switch kind {
	case protowire.VarintType:
		s.number, n = protowire.ConsumeVarint(value)
	case protowire.BytesType:
		s.bytes, n = protowire.ConsumeBytes(value)
	default:
		n = protowire.ConsumeFieldValue(field, kind, value)
	}
	if n < 0 {
		return false
	}
	s.rest = value[n:]
	return true
}

// eachResult passes the results in an InvokeStreamResponse to deliver.
func eachResult(message []byte, deliver func(tag uint64, result muxResult)) error {
	err := decodeResult(message, deliver)
	s := scanner{rest: message}
	for err == nil && s.next() {
		if s.field == 4 {
			err = decodeResult(s.bytes, deliver)
		}
	}
	return err
}

func decodeResult(frame []byte, deliver func(tag uint64, result muxResult)) error {
	var tag uint64
	var result muxResult
	s := scanner{rest: frame}
	for s.next() {
		switch s.field {
		case 1:
			tag = s.number
		case 2:
			result.reply, result.err = decodeReply(s.bytes)
		case 3:
			var failure rollcallv1.Failure
			if proto.Unmarshal(s.bytes, &failure) != nil {
				return errMalformed
			}
			result.err = failureError(&failure)
		}
	}
	if len(s.rest) > 0 || result.reply == nil && result.err == nil {
		return errMalformed
	}
	deliver(tag, result)
	return nil
}

// decodeReply decodes an InvokeResponse. Only a payload above copiedBytes refers to message.
func decodeReply(message []byte) (*Reply, *Error) {
	reply := &Reply{}
	var device, node, request []byte
	s := scanner{rest: message}
	for s.next() {
		switch s.field {
		case 1:
			reply.Payload = s.bytes[:len(s.bytes):len(s.bytes)]
			if len(s.bytes) <= copiedBytes {
				reply.Payload = bytes.Clone(s.bytes)
			}
		case 2:
			reply.ContentType = string(s.bytes)
		case 3:
			if reply.Metadata == nil {
				reply.Metadata = map[string]string{}
			}
			if !decodeEntry(s.bytes, reply.Metadata) {
				return nil, malformedReply()
			}
		case 4:
			device = s.bytes
		case 6:
			node = s.bytes
		case 7:
			request = s.bytes
		case 9:
			reply.Index = s.number
		}
	}
	if len(s.rest) > 0 {
		return nil, malformedReply()
	}
	// The three strings share one allocation.
	names := string(device) + string(node) + string(request)
	reply.DeviceID, names = names[:len(device)], names[len(device):]
	reply.Node, reply.RequestID = names[:len(node)], names[len(node):]
	return reply, nil
}

func malformedReply() *Error {
	return localError(codes.Internal, ReasonInternal, Unknown, errMalformed)
}

func decodeEntry(entry []byte, into map[string]string) bool {
	var key, value string
	s := scanner{rest: entry}
	for s.next() {
		switch s.field {
		case 1:
			key = string(s.bytes)
		case 2:
			value = string(s.bytes)
		}
	}
	into[key] = value
	return len(s.rest) == 0
}
