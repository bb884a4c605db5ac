package rollcall

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"time"
)

// A tunnelWriter sends the input of a tunnel as numbered parts, several at a time.
type tunnelWriter struct {
	stream *Stream
	// chunks has the writes that are in no part yet, and is closed at the end of the input.
	chunks chan []byte
	// progress signals that the device has confirmed a part.
	progress chan struct{}
	// done is closed when the device has confirmed the end of the input, or after err has been set.
	done chan struct{}
	err  error
}

func startTunnelWriter(stream *Stream, source net.Conn) *tunnelWriter {
	w := &tunnelWriter{
		stream:   stream,
		chunks:   make(chan []byte, inputChunks),
		progress: make(chan struct{}, 1),
		done:     make(chan struct{}),
	}
	go w.collect(source)
	go func() {
		defer close(w.done)
		if err := w.sendParts(); err != nil {
			// If the reader has ended the stream, it has the precise cause.
			errors.As(context.Cause(stream.lifetime), &err)
			w.err = err
		}
		source.Close()
		for range w.chunks {
		}
	}()
	return w
}

// wait returns when until is closed, the stream has ended, or the writer has made no progress for streamIdle.
func (w *tunnelWriter) wait(until <-chan struct{}) {
	for {
		select {
		case <-w.progress:
		case <-time.After(streamIdle):
			return
		case <-w.stream.lifetime.Done():
			return
		case <-until:
			return
		}
	}
}

func (w *tunnelWriter) collect(source net.Conn) {
	defer close(w.chunks)
	buffer := make([]byte, chunkBytes)
	for {
		n, err := source.Read(buffer)
		if err != nil {
			return
		}
		if n > 0 {
			w.chunks <- bytes.Clone(buffer[:n])
		}
	}
}

func (w *tunnelWriter) sendParts() *Error {
	ctx, cancel := context.WithCancel(w.stream.lifetime)
	defer cancel()
	pace := pace{startWindow}
	var writes pipeline
	var pending []byte
	var number uint64
	// startPart sends as much input as fits into a part. An empty part ends the input.
	startPart := func() {
		allowed := min(pace.partBytes(), w.stream.maxInput)
		for len(pending) < allowed && len(w.chunks) > 0 {
			pending = append(pending, <-w.chunks...)
		}
		data := pending[:min(len(pending), allowed)]
		control := fmt.Sprintf("write %s %d", w.stream.requests.id, number)
		pending, number = pending[len(data):], number+1
		writes.start(len(data), allowed, func(after <-chan struct{}) streamResponse {
			return w.sendPart(ctx, streamRequest{control, data, partTimeout, after})
		})
	}
	for isOpen := true; isOpen || len(writes.parts) > 0; {
		var chunks <-chan []byte
		if isOpen && len(writes.parts) < partsInFlight && writes.bytes < pace.window {
			if len(pending) > 0 {
				startPart()
				continue
			}
			chunks = w.chunks
		}
		var confirmed <-chan struct{}
		if len(writes.parts) > 0 {
			confirmed = writes.parts[0].done
		}
		select {
		case pending, isOpen = <-chunks:
			startPart()
		case <-confirmed:
			write := writes.pop()
			if write.response.err != nil {
				return write.response.err
			}
			pace.record(write.size, write.allowed, write.response)
			select {
			case w.progress <- struct{}{}:
			default:
			}
		case <-ctx.Done():
			return contextError(ctx, Executed)
		}
	}
	return nil
}

// sendPart returns when the device has written the part to its TCP connection.
func (w *tunnelWriter) sendPart(ctx context.Context, request streamRequest) (total streamResponse) {
	for {
		response := w.stream.requests.send(ctx, request)
		total.elapsed += response.elapsed
		total.repeated = total.repeated || response.repeated
		switch {
		case response.err != nil:
			return response
		case response.status == "done":
			return total
		case response.status != "wait":
			return streamResponse{err: w.stream.requests.unexpected(response.status)}
		}
		// The device has stored the part.
		request.payload = nil
	}
}
