package rollcall

import (
	"bytes"
	"compress/gzip"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

func FuzzRequestMatchesGeneratedCode(f *testing.F) {
	f.Add("", []byte(nil), uint64(0))
	f.Add(strings.Repeat("é", 100), random(20_000), uint64(1<<62+1))
	f.Fuzz(func(t *testing.T, text string, payload []byte, number uint64) {
		r := &Request{
			Namespace: text, Group: "g", Action: "a", DeviceID: "d", AffinityKey: "k", ContentType: "c", RequestID: "r",
			Labels: map[string]string{text: "l"}, Metadata: map[string]string{"m": text, "": ""},
			Payload: payload, Idempotent: number%2 == 1, ConnectWait: time.Duration(number), MinIndex: number,
		}
		if r.validate() != nil {
			return
		}
		var got rollcallv1.InvokeStreamRequest
		tag := number | 1
		call := wireRequest{r, 1500 * time.Millisecond, true}.appendTo(nil)
		check(t, proto.Unmarshal(packet(appendFrame(appendFrame(nil, tag, frameCall, call), 7, frameCancel, nil)).Materialize(), &got))
		want := &rollcallv1.FramePacket{Frames: []*rollcallv1.InvokeStreamRequest{
			{Tag: tag, Kind: &rollcallv1.InvokeStreamRequest_Call{Call: &rollcallv1.InvokeRequest{
				Namespace: text, Group: "g", Action: "a", DeviceId: "d", AffinityKey: "k", ContentType: "c", RequestId: "r",
				Labels: r.Labels, Metadata: r.Metadata, Payload: payload, Idempotent: r.Idempotent, MinIndex: number,
				ConnectWait: optionalDuration(r.ConnectWait), Timeout: durationpb.New(1500 * time.Millisecond), AcceptGzip: true,
			}}},
			{Tag: 7, Kind: &rollcallv1.InvokeStreamRequest_Cancel{Cancel: &rollcallv1.CancelCall{}}},
		}}
		if !proto.Equal(got.GetPacket(), want) {
			t.Fatalf("got %.300v, want %.300v", &got, want)
		}
	})
}

func TestResultsMatchGeneratedCode(t *testing.T) {
	message, err := proto.Marshal(&rollcallv1.InvokeStreamResponse{
		Tag: 300,
		Result: &rollcallv1.InvokeStreamResponse_Response{Response: &rollcallv1.InvokeResponse{
			Payload: []byte("p"), ContentType: "c", Metadata: map[string]string{"k": "v"}, DeviceId: "dd", Node: "n",
			RequestId: "rrr", Index: 9, Epoch: 5, Timings: &rollcallv1.Timings{},
		}},
		More: []*rollcallv1.InvokeStreamResponse{{Tag: 2, Result: &rollcallv1.InvokeStreamResponse_Failure{Failure: &rollcallv1.Failure{
			Code: 4, Reason: 999, Message: "a\x1b[2K", DeviceId: "d", Node: "n", Stage: "s", Rule: "r",
		}}}},
	})
	check(t, err)
	results := map[uint64]muxResult{}
	check(t, eachResult(message, func(tag uint64, result muxResult) { results[tag] = result }))
	equal(t, results[300].reply, &Reply{[]byte("p"), "c", map[string]string{"k": "v"}, "dd", "n", "rrr", 9})
	equal(t, results[2].err, &Error{Code: 4, Reason: "999", Outcome: Unknown, Message: "a\x1b[2K", DeviceID: "d", Node: "n", Stage: "s", Rule: "r"})
	equal(t, results[2].err.Error(), `rollcall: 999 (UNKNOWN): "a\x1b[2K"`)
	wantIs(t, eachResult(message[:len(message)-1], nil), errMalformed)
}

func TestReplySurvivesTheNextMessage(t *testing.T) {
	var message []byte
	receive := func(payload []byte) (reply *Reply) {
		encoded, err := proto.Marshal(&rollcallv1.InvokeStreamResponse{
			Result: &rollcallv1.InvokeStreamResponse_Response{Response: &rollcallv1.InvokeResponse{Payload: payload}},
		})
		check(t, err)
		check(t, rawCodec{}.Unmarshal(mem.BufferSlice{mem.SliceBuffer(encoded)}, &message))
		check(t, eachResult(message, func(_ uint64, result muxResult) { reply = result.reply }))
		return reply
	}
	for _, size := range []int{100, copiedBytes - 100, copiedBytes, copiedBytes + 1, 100} {
		payload := random(size)
		reply := receive(payload)
		receive(make([]byte, size))
		if !bytes.Equal(reply.Payload, payload) {
			t.Errorf("the next message overwrote a reply of %d bytes", size)
		}
	}
}

func TestEveryReasonHasAConstant(t *testing.T) {
	source, err := os.ReadFile("reasons.go")
	check(t, err)
	for name, number := range rollcallv1.Reason_value {
		if number != 0 && !strings.Contains(string(source), strconv.Quote(strings.TrimPrefix(name, "REASON_"))) {
			t.Errorf("reasons.go lacks %s", name)
		}
	}
}

func TestReplyExpandsNoFurtherThanItsTrailerDeclares(t *testing.T) {
	var members bytes.Buffer
	for _, size := range []int{100_000, 10} {
		writer := gzip.NewWriter(&members)
		writer.Write(make([]byte, size))
		writer.Close()
	}
	_, err := gunzip(members.Bytes())
	wantText(t, err, "more than 10 bytes")
}
