package rollcall

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"

	"rollcall.example/rollcall.git/agent/go/rollcallv1"
)

func testCalls(t *testing.T, d *device) {
	bothWays(t, func(t *testing.T, config Config) {
		client := warmUp(t, d.connect(t, config))
		var callers sync.WaitGroup
		for i := range 32 {
			callers.Go(func() {
				for _, size := range []int{0, 100, muxCallBytes - 4*i, 100} {
					if err := d.echo(t.Context(), client, random(size)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		callers.Wait()

		// The device compresses a reply of this size.
		input := map[string]string{"text": strings.Repeat("rollcall ", 1000)}
		output, err := CallJSON[map[string]string](t.Context(), client, d.request("echo", nil), input)
		check(t, err)
		equal(t, output, input)
	})
	// This exceeds gRPC's default limit.
	check(t, d.echo(t.Context(), d.client, random(5<<20)))
}

func testFailures(t *testing.T, d *device) {
	bothWays(t, func(t *testing.T, config Config) {
		client := warmUp(t, d.connect(t, config))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		running := startCall(ctx, client, d.request("manual", nil))
		await(t, d.handlers)

		// None of these failures may affect the running call.
		call := func(request Request) error { return <-startCall(t.Context(), client, request) }
		equal(t, wantFailure(t, call(d.request("fail", nil)), ReasonDeviceError, Executed).DeviceID, d.id)
		wantFailure(t, call(d.request("other", nil)), ReasonActionUnknown, NotExecuted)
		wantFailure(t, call(Request{Namespace: "other", Group: d.id, Action: "echo"}), ReasonNoDevice, NotExecuted)
		wantFailure(t, call(d.request("echo", make([]byte, 17<<20))), ReasonPayloadTooLarge, NotExecuted)
		for _, invalid := range []Request{{}, d.request("\xff", nil), {Labels: map[string]string{"k": "\xff"}}, {Timeout: -1}} {
			wantFailure(t, call(invalid), ReasonInvalidArgument, NotExecuted)
		}
		_, err := CallJSON[int](t.Context(), client, d.request("echo", nil), "text")
		wantFailure(t, err, ReasonReplyLost, Executed)

		cancel()
		wantIs(t, wantFailure(t, await(t, running), ReasonCancelled, Unknown), context.Canceled)
		wantFailure(t, d.echo(ctx, client, nil), ReasonCancelled, NotExecuted)
	})
	_, err := d.client.Call(t.Context(), Request{Group: d.id, Action: "manual", Timeout: time.Second})
	wantIs(t, err, context.DeadlineExceeded)
}

func testCancellation(t *testing.T, d *device) {
	bothWays(t, func(t *testing.T, config Config) {
		// Neither a timeout nor the end of an unused stream may be what stops the handler.
		config.Timeout = 3 * patience
		client := warmUp(t, d.connect(t, config))
		startCall(t.Context(), client, d.request("manual", nil))
		await(t, d.handlers)

		ctx, cancel := context.WithCancel(t.Context())
		startCall(ctx, client, d.request("manual", nil))
		h := await(t, d.handlers)
		cancel()
		await(t, h.cancelled)
	})
}

func testTraces(t *testing.T, d *device) {
	span := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}})
	bothWays(t, func(t *testing.T, config Config) {
		request := d.request("trace", nil)
		request.Metadata = map[string]string{"user": "7"}
		reply, err := warmUp(t, d.connect(t, config)).Call(trace.ContextWithSpanContext(t.Context(), span), request)
		check(t, err)
		equal(t, string(reply.Payload), fmt.Sprintf("00-%s-%s-00\n", span.TraceID(), span.SpanID()))
		equal(t, request.Metadata, map[string]string{"user": "7"})
	})
}

func testCredentials(t *testing.T, d *device) {
	echo := func(config Config) error { return d.echo(t.Context(), d.connect(t, config), nil) }
	check(t, echo(Config{CertFile: d.cluster.File("client.pem"), KeyFile: d.cluster.File("client-key.pem")}))
	wantFailure(t, echo(Config{Token: "wrong"}), ReasonUnauthenticated, NotExecuted)
	wantFailure(t, echo(Config{Token: d.cluster.Token("guest", time.Now().Add(time.Hour))}), ReasonPermissionDenied, NotExecuted)
	wantFailure(t, echo(Config{Namespace: "other"}), ReasonNoDevice, NotExecuted)
	wantText(t, wantFailure(t, echo(Config{CAFile: d.cluster.File("client-ca.pem")}), "", NotExecuted), "unknown authority")
}

func testBroadcast(t *testing.T, d *device) {
	d.cluster.Agent(t, d.cluster.Servers, "--device-id", "second", "--group", d.id, "--action", "fail=echo")
	check(t, <-startCall(t.Context(), d.client, Request{Group: d.id, Action: "fail", DeviceID: "second", ConnectWait: patience}))
	results := map[string]BroadcastResult{}
	for result, err := range d.client.Broadcast(bounded(t), BroadcastRequest{Group: d.id, Action: "fail", Payload: []byte("hi")}) {
		check(t, err)
		results[result.DeviceID] = result
	}
	equal(t, len(results), 2)
	check(t, results["second"].Err)
	equal(t, string(results["second"].Reply.Payload), "hi")
	wantFailure(t, results[d.id].Err, ReasonDeviceError, Executed)

	var err error
	for _, err = range d.client.Broadcast(t.Context(), BroadcastRequest{Group: "nobody", Action: "echo"}) {
	}
	wantFailure(t, err, ReasonNoDevice, NotExecuted)
}

func testDevices(t *testing.T, d *device) {
	id := d.id + "-2"
	d.cluster.Agent(t, d.cluster.Servers, "--device-id", id, "--group", d.id, "--label", "site=north", "--capacity", "3", "--action", "echo=echo")
	check(t, <-startCall(t.Context(), d.client, Request{Group: d.id, Action: "echo", DeviceID: id, ConnectWait: patience}))
	list := func(filter DeviceFilter) (devices []Device) {
		for device, err := range d.client.ListDevices(t.Context(), filter) {
			check(t, err)
			devices = append(devices, *device)
		}
		return devices
	}
	equal(t, len(list(DeviceFilter{Group: d.id, ConnectedOnly: true})), 2)
	labels := map[string]string{"site": "north"}
	listed := list(DeviceFilter{Group: d.id, Labels: labels})
	equal(t, len(listed), 1)
	name, version, _ := strings.Cut(listed[0].Agent, "/")
	equal(t, name, "rollcall-agent")
	equal(t, listed, []Device{{
		ID: id, Namespace: "default", Groups: []string{d.id}, Labels: labels,
		Enabled: true, Connected: true, Node: "n0", Actions: []string{"echo"}, Capacity: 3, Agent: "rollcall-agent/" + version,
	}})
}

func testCommands(t *testing.T, d *device) {
	ctx, client, filter := bounded(t), d.client, CommandFilter{Group: d.id}
	send := func(action, key string) *Command {
		sent, err := client.SendCommand(ctx, CommandRequest{Group: d.id, DeviceID: d.id, Action: action, Key: key, AttemptTimeout: patience})
		check(t, err)
		return sent.Command
	}
	// The other commands are queued behind the first.
	first, second, failing := send("manual", ""), send("echo", ""), send("fail", "")
	equal(t, send("echo", "wave").ID, send("echo", "wave").ID)
	second, err := client.CancelCommand(ctx, second.ID)
	check(t, err)
	equal(t, second.State, CommandCancelled)
	_, err = client.CancelCommands(ctx, CommandFilter{Key: "wave", DeviceID: d.id})
	wantFailure(t, err, ReasonInvalidArgument, NotExecuted)
	cancelled, err := client.CancelCommands(ctx, CommandFilter{Key: "wave"})
	check(t, err)
	equal(t, cancelled, 1)

	h := await(t, d.handlers)
	h.send([]byte("done"))
	// The delay lets WaitCommand receive the result from its watch.
	time.AfterFunc(time.Second, func() { h.finish <- true })
	first, err = client.WaitCommand(ctx, first.ID)
	check(t, err)
	equal(t, first.State, CommandSucceeded)
	equal(t, string(first.Reply.Payload), "done")
	failing, err = client.WaitCommand(ctx, failing.ID)
	check(t, err)
	wantFailure(t, failing.Err, ReasonDeviceError, Executed)

	counts, err := client.CountCommands(ctx, filter)
	check(t, err)
	equal(t, []uint64{counts[CommandSucceeded], counts[CommandCancelled], counts[CommandQueued]}, []uint64{1, 2, 0})
	var listed []string
	for command, err := range client.ListCommands(ctx, filter, CommandSucceeded, CommandFailed) {
		check(t, err)
		listed = append(listed, command.ID)
	}
	equal(t, listed, []string{first.ID, failing.ID})
}

func testEvents(t *testing.T, d *device) {
	subscription := d.subscribe(t, d.client)
	fmt.Fprint(d.events, "one\ntwo\n")
	for _, want := range []string{"one", "two"} {
		event := nextEvent(t, subscription)
		equal(t, []string{event.DeviceID, event.Topic, string(event.Payload)}, []string{d.id, "line", want})
	}
	go subscription.Close()
	for event, err := range subscription.Events() {
		t.Errorf("got %v and %v after Close", event, err)
	}
	_, err := d.client.Subscribe(t.Context(), EventFilter{Topic: "*.open"})
	wantFailure(t, err, ReasonInvalidArgument, NotExecuted)
}

func testAPI(t *testing.T, d *device) {
	page, err := rollcallv1.NewRegistryServiceClient(d.client.API()).ListDevices(t.Context(), &rollcallv1.ListDevicesRequest{Group: d.id})
	check(t, err)
	equal(t, len(page.GetDevices()), 1)
	stream, err := rollcallv1.NewStreamServiceClient(d.client.API()).StreamReply(t.Context(), &rollcallv1.InvokeRequest{Group: d.id, Action: "echo"})
	check(t, err)
	message, err := stream.Recv()
	check(t, err)
	equal(t, message.GetHead().GetDeviceId(), d.id)
}
