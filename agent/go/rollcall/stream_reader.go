package rollcall

import (
	"context"
	"fmt"
	"io"
	"time"
)

// run is the goroutine of a stream. It passes the output to Read, and then closes the stream.
func (s *Stream) run(first []byte) {
	defer close(s.finished)
	var err *Error
	if s.requests == nil {
		err = s.deliver(first)
	} else {
		err = s.follow(first)
	}
	if err == nil {
		s.endOutput(io.EOF)
		s.cancel(nil)
	} else {
		s.endOutput(err)
		s.cancel(err)
	}
}

func (s *Stream) follow(first []byte) *Error {
	// Closing precedes the end of the output, so that the device has capacity for the next call.
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(s.lifetime), closeTimeout)
		defer cancel()
		s.requests.send(ctx, streamRequest{control: "close " + s.requests.id, timeout: closeTimeout})
	}()
	go s.keepOpen()
	if err := s.deliver(first); err != nil {
		return err
	}
	err := s.readParts()
	if err == nil && s.maxInput > 0 {
		// The other direction of a tunnel stays open.
		close(s.complete)
		s.endOutput(io.EOF)
		<-s.lifetime.Done()
	}
	return err
}

// deliver waits until data has been read. A tunnel that is being closed discards it.
func (s *Stream) deliver(data []byte) *Error {
	if len(data) > 0 {
		if _, err := s.sink.Write(data); err != nil && s.lifetime.Err() != nil {
			return contextError(s.lifetime, Executed)
		}
	}
	return nil
}

// readParts reads the output to its end.
func (s *Stream) readParts() *Error {
	r := partReader{stream: s, pace: pace{startWindow}}
	mayWatch := s.maxInput > 0
	for {
		if complete, err := r.readAvailable(); complete || err != nil {
			return err
		}
		r.pace.restart()
		if r.waits++; mayWatch && r.waits >= waitsUntilIdle {
			mayWatch = s.awaitOutput()
		}
	}
}

type partReader struct {
	stream   *Stream
	pace     pace
	received uint64
	// waits counts the consecutive reads that found no output.
	waits int
}

// readAvailable keeps several reads in flight, until the output pauses or ends.
func (r *partReader) readAvailable() (complete bool, err *Error) {
	ctx, cancel := context.WithCancel(r.stream.lifetime)
	defer cancel()
	requests := r.stream.requests
	var reads pipeline
	for {
		// One read is enough to notice the end of a long pause.
		for len(reads.parts) == 0 || r.waits < waitsUntilIdle && len(reads.parts) < r.pace.parts() && reads.bytes < r.pace.window {
			size := r.pace.partBytes()
			control := fmt.Sprintf("read %s %d %d %d", requests.id, r.received+uint64(len(reads.parts)), r.received, size)
			reads.start(size, size, func(after <-chan struct{}) streamResponse {
				return requests.send(ctx, streamRequest{control: control, timeout: partTimeout, after: after})
			})
		}
		read := reads.pop()
		response := read.response
		switch {
		case response.err != nil || response.status == "wait":
			return false, response.err
		case response.status != "data" && response.status != "last":
			return false, requests.unexpected(response.status)
		}
		r.pace.record(len(response.payload), read.allowed, response)
		r.received, r.waits = r.received+1, 0
		if err := r.stream.deliver(response.payload); err != nil || response.status == "last" {
			return err == nil, err
		}
	}
}

// awaitOutput waits with one request every few minutes, until an idle tunnel has output or a failure.
// It returns false if the device does not support that.
func (s *Stream) awaitOutput() bool {
	s.watching.Store(true)
	defer s.watching.Store(false)
	for {
		response := s.requests.attempt(s.lifetime, streamRequest{control: "watch " + s.requests.id, timeout: partTimeout}, false)
		if response.status != "wait" {
			return response.err == nil || response.err.resend || !endsStream(response.err)
		}
	}
}

// keepOpen keeps the stream from expiring while its consumer is stalled or a part is slow.
func (s *Stream) keepOpen() {
	for {
		select {
		case <-s.lifetime.Done():
			return
		case <-time.After(keepInterval):
		}
		if !s.watching.Load() {
			// After a failure, output may remain, and the next read or write reports the cause.
			s.requests.send(s.lifetime, streamRequest{control: "keep " + s.requests.id, timeout: keepTimeout})
		}
	}
}
