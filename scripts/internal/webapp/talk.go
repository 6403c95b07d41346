package main

import (
	"context"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"time"
)

// How long an answer is waited for. Nobody says that a packet was dropped.
const (
	patience      = 2 * time.Second
	firstPatience = 20 * time.Second
)

// passOn answers with what another server has said.
func passOn(hear func(context.Context, *http.Request) (string, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), patience)
		defer cancel()
		text, err := hear(ctx, r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		_, _ = io.WriteString(w, text) // who does not want it any more has hung up
	}
}

// callNeeded calls the server without which no page works. name is "" if there is none.
func callNeeded(ctx context.Context, name string) error {
	if name == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	_, err := call(ctx, "", name)
	return err
}

// callFirst tells the log what a call brings that is this program's first packet.
func callFirst(name string) {
	ctx, cancel := context.WithTimeout(context.Background(), firstPatience)
	defer cancel()
	text, err := call(ctx, "", name)
	log.Printf("first call: %q, %v", text, err)
}

// call asks another web server, each time over a new connection. from is the address
// to do it from, "" for any.
func call(ctx context.Context, from, name string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+name+"/", nil)
	if err != nil {
		return "", err
	}
	var dialer net.Dialer
	if from != "" {
		if dialer.LocalAddr, err = net.ResolveTCPAddr("tcp", from); err != nil {
			return "", err
		}
	}
	client := &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4096))
	return string(text), err
}

// ask sends a datagram, from an address like call, and returns the answer.
func ask(ctx context.Context, from, name string) (string, error) {
	var dialer net.Dialer
	if from != "" {
		var err error
		if dialer.LocalAddr, err = net.ResolveUDPAddr("udp", from); err != nil {
			return "", err
		}
	}
	conn, err := dialer.DialContext(ctx, "udp", name)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) }) // ends the wait below
	defer stop()
	if _, err := conn.Write([]byte("who?")); err != nil {
		return "", err
	}
	text := make([]byte, 4096)
	n, err := conn.Read(text)
	return string(text[:n]), err
}

// answer says who this is to each datagram, until the socket is closed.
func answer(conn net.PacketConn, host string) {
	question := make([]byte, 1)
	for {
		_, from, err := conn.ReadFrom(question)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err == nil {
			_, err = conn.WriteTo([]byte(host), from)
		}
		if err != nil {
			log.Printf("reply to a datagram: %v", err)
		}
	}
}
