package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"strconv"

	"github.com/nats-io/nats.go"
)

// serveNats speaks as little of the NATS protocol as an echo needs.
func (d *device) serveNats() error {
	conn, err := tls.Dial("tcp", d.server, d.tls)
	if err != nil {
		return err
	}
	defer conn.Close()
	const greeting = "CONNECT {\"verbose\":false,\"auth_token\":%q}\r\nSUB fleet 1\r\nSUB fleet.%s 2\r\nPING\r\n"
	fmt.Fprintf(conn, greeting, *token, d.id)
	input := bufio.NewReader(conn)
	for {
		line, err := input.ReadSlice('\n')
		if err != nil {
			return err
		}
		switch words := bytes.Fields(line); string(words[0]) {
		case "MSG":
			length := must(strconv.Atoi(string(words[4]))) + len("\r\n")
			message := fmt.Appendf(make([]byte, 0, len(line)+length), "PUB %s %s\r\n", words[3], words[4])
			message = message[:len(message)+length]
			if _, err := io.ReadFull(input, message[len(message)-length:]); err != nil {
				return err
			}
			d.fleet.reply(func() { conn.Write(message) })
		case "PING":
			conn.Write([]byte("PONG\r\n"))
		case "PONG":
			d.ready()
		}
	}
}

// serveWithNatsClient is the same device, built on nats.go.
func (d *device) serveWithNatsClient() error {
	closed := make(chan struct{})
	conn, err := nats.Connect("tls://"+d.server, nats.Token(*token), nats.Secure(d.tls), nats.TLSHandshakeFirst(),
		nats.NoReconnect(), nats.Timeout(timeout), nats.ClosedHandler(func(*nats.Conn) { close(closed) }))
	if err != nil {
		return err
	}
	defer conn.Close()
	for _, subject := range []string{"fleet", "fleet." + d.id} {
		must(conn.Subscribe(subject, func(request *nats.Msg) { d.fleet.reply(func() { request.Respond(request.Data) }) }))
	}
	if err := conn.Flush(); err != nil {
		return err
	}
	d.ready()
	<-closed
	return conn.LastError()
}
