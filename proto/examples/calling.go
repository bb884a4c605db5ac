// Command calling calls a device through Rollcall's gRPC API and prints the reply. It shows TLS,
// tokens, timeouts, outcomes and safe retries. docs/calling/grpc.md explains how to build it.
//
//	calling [flags] TARGET GROUP ACTION PAYLOAD
//
// TARGET is a DNS name that resolves to all nodes, such as dns:///rollcall.example.com:7400.
package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"flag"
	"fmt"
	"log"
	mathrand "math/rand"
	"os"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	rollcallv1 "shop/rollcall/v1"
)

// There is deliberately no retryPolicy: gRPC also reports UNAVAILABLE when a connection breaks after
// the call was sent, and retrying that call could run it twice.
const serviceConfig = `{
  "loadBalancingConfig": [{"round_robin": {}}],
  "methodConfig": [{"name": [{"service": "rollcall.v1.InvokeService"}], "waitForReady": true}]
}`

const (
	maxAttempts    = 4
	initialBackoff = 50 * time.Millisecond
	// Allow the nodes' default max_payload of 16 MiB. gRPC's default limit is 4 MiB.
	maxMessageBytes = 17 << 20
)

// The outcomes that affect retries. The remaining outcome, EXECUTED, is never retried.
const (
	notExecuted = "NOT_EXECUTED"
	unknown     = "UNKNOWN"
)

// tokenFile sends the token in the named file. It reads the file for each call to pick up renewals.
type tokenFile string

func (file tokenFile) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	token, err := os.ReadFile(string(file))
	if err != nil {
		return nil, err
	}
	return map[string]string{"authorization": "Bearer " + strings.TrimSpace(string(token))}, nil
}

func (tokenFile) RequireTransportSecurity() bool { return true }

// connect uses TLS if ca or token is set, and otherwise plain text, as `rollcall dev` does.
//
// It compiles with grpc-go 1.33 and later. From 1.63 on, prefer grpc.NewClient to grpc.Dial, and
// insecure.NewCredentials to grpc.WithInsecure.
func connect(target, ca, token string) (*grpc.ClientConn, error) {
	transport := grpc.WithInsecure()
	if ca != "" {
		trusted, err := credentials.NewClientTLSFromFile(ca, "")
		if err != nil {
			return nil, err
		}
		transport = grpc.WithTransportCredentials(trusted)
	} else if token != "" {
		// Trust the system's CAs.
		transport = grpc.WithTransportCredentials(credentials.NewClientTLSFromCert(nil, ""))
	}
	options := []grpc.DialOption{
		transport,
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 20 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes)),
	}
	if token != "" {
		options = append(options, grpc.WithPerRPCCredentials(tokenFile(token)))
	}
	return grpc.Dial(target, options...)
}

// CallError is a failed call.
type CallError struct {
	Code codes.Code
	// Reason is empty if the error did not come from a node.
	Reason string
	// Outcome tells whether the device's handler ran: NOT_EXECUTED, UNKNOWN or EXECUTED.
	Outcome string
	// RetryAfter is zero unless the node suggested a delay.
	RetryAfter time.Duration
	Message    string
}

func (e *CallError) Error() string {
	return fmt.Sprintf("outcome=%s reason=%s code=%s: %s", e.Outcome, e.Reason, e.Code, e.Message)
}

// newCallError decodes a gRPC error. Unless a node reported an outcome, the call may have run.
func newCallError(err error) *CallError {
	grpcStatus := status.Convert(err)
	failure := &CallError{Code: grpcStatus.Code(), Outcome: unknown, Message: grpcStatus.Message()}
	for _, detail := range grpcStatus.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			if detail.GetDomain() == "rollcall" {
				failure.Reason = detail.GetReason()
				if outcome := detail.GetMetadata()["outcome"]; outcome != "" {
					failure.Outcome = outcome
				}
			}
		case *errdetails.RetryInfo:
			failure.RetryAfter = detail.GetRetryDelay().AsDuration()
		}
	}
	return failure
}

// retryable reports whether another attempt is both safe and likely to help.
func (e *CallError) retryable(idempotent bool) bool {
	switch e.Outcome {
	case notExecuted:
		return e.Code == codes.Unavailable || e.Code == codes.ResourceExhausted && e.RetryAfter > 0
	case unknown:
		return idempotent && (e.Code == codes.Unavailable || e.Code == codes.Aborted)
	default:
		return false
	}
}

// invoke calls a device, and retries where that is safe. The deadline of ctx covers all attempts.
// The error is always a *CallError.
func invoke(
	ctx context.Context, client rollcallv1.InvokeServiceClient, request *rollcallv1.InvokeRequest,
) (*rollcallv1.InvokeResponse, error) {
	mayHaveRun := false
	backoff := initialBackoff
	for attempt := 1; ; attempt++ {
		reply, err := client.Invoke(ctx, request)
		if err == nil {
			return reply, nil
		}
		failure := newCallError(err)
		retry := attempt < maxAttempts && failure.retryable(request.Idempotent)
		// A refused retry does not prove that an earlier attempt never ran.
		if mayHaveRun && failure.Outcome == notExecuted {
			failure.Outcome = unknown
		}
		mayHaveRun = failure.Outcome == unknown
		if !retry {
			return nil, failure
		}
		delay := failure.RetryAfter + backoff + time.Duration(mathrand.Int63n(int64(backoff)))
		log.Printf("retrying in %s after %s", delay.Round(time.Millisecond), failure)
		select {
		case <-time.After(delay):
			backoff *= 2
		case <-ctx.Done():
			return nil, failure
		}
	}
}

func newRequestID() string {
	var id [16]byte
	if _, err := rand.Read(id[:]); err != nil {
		panic(err)
	}
	return hex.EncodeToString(id[:])
}

func run() error {
	ca := flag.String("ca", "", "PEM file with the CA of the nodes' certificates")
	token := flag.String("token-file", "", "file that contains the bearer token")
	timeout := flag.Duration("timeout", 30*time.Second, "time limit for all attempts together")
	idempotent := flag.Bool("idempotent", false, "the call is safe to run more than once")
	flag.Parse()
	if flag.NArg() != 4 {
		return fmt.Errorf("usage: %s [flags] TARGET GROUP ACTION PAYLOAD", os.Args[0])
	}

	// A service keeps one connection for all of its calls.
	connection, err := connect(flag.Arg(0), *ca, *token)
	if err != nil {
		return err
	}
	defer connection.Close()

	ctx, cancel := context.WithTimeout(context.Background(), *timeout)
	defer cancel()
	reply, err := invoke(ctx, rollcallv1.NewInvokeServiceClient(connection), &rollcallv1.InvokeRequest{
		Group:      flag.Arg(1),
		Action:     flag.Arg(2),
		Payload:    []byte(flag.Arg(3)),
		Idempotent: *idempotent,
		// All attempts share the ID, so that a device recognizes a repeated idempotent call.
		RequestId: newRequestID(),
	})
	if err != nil {
		return err
	}
	fmt.Printf("%s: %s\n", reply.DeviceId, reply.Payload)
	return nil
}

func main() {
	log.SetFlags(0)
	if err := run(); err != nil {
		log.Fatal(err)
	}
}
