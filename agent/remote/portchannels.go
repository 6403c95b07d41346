package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/gorilla/websocket"
	"k8s.io/apimachinery/pkg/util/remotecommand"
)

// maxPorts bounds the ports of one WebSocket, each of which has a buffer.
const maxPorts = 16

// channeler is for clients that know no SPDY, such as those in JavaScript and Python.
var channeler = websocket.Upgrader{
	Subprotocols: []string{remotecommand.StreamProtocolV4Name},
	CheckOrigin:  upgrader.CheckOrigin,
}

// asksForTunnel says whether a WebSocket is to carry SPDY.
func asksForTunnel(r *http.Request) bool {
	return slices.Contains(websocket.Subprotocols(r), tunneler.Subprotocols[0])
}

// serveChannels forwards one connection to each port that the query names. The messages
// of a WebSocket begin with a byte: 0 is for the data of the first port, 1 for what went
// wrong with it, 2 for the data of the second one, and so on. What comes first from each
// is the port's number. The WebSocket ends with the last connection.
func (s *Server) serveChannels(w http.ResponseWriter, r *http.Request, uid string) {
	ports, err := portsOf(r.URL.Query()["ports"])
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ws, ok := s.upgrade(w, r, &channeler)
	if !ok {
		return
	}
	defer ws.Close()
	m := newMessages(ws)
	defer m.lost()
	go m.beat(s.cfg.Beat)
	inputs := make([]*inlet, len(ports))
	for i := range ports {
		inputs[i] = newInlet()
	}
	go m.readPorts(inputs)
	var wg sync.WaitGroup
	for i, port := range ports {
		dial := func(ctx context.Context) (net.Conn, error) { return s.cfg.Runtime.Dial(ctx, uid, port) }
		wg.Go(func() { forwardPort(dial, port, inputs[i], channel{m, byte(2 * i)}, channel{m, byte(2*i + 1)}) })
	}
	wg.Wait()
	m.close()
}

// forwardPort serves one of the ports until its connection has ended.
func forwardPort(dial func(context.Context) (net.Conn, error), port uint16, input *inlet, data, fault channel) {
	defer input.Close() // or readPorts would wait
	number := binary.LittleEndian.AppendUint16(nil, port)
	for _, c := range []channel{data, fault} {
		if _, err := c.Write(number); err != nil {
			return // the client has gone
		}
	}
	carry(data.m.gone, dial, input, data, func(why error) {
		if why != nil {
			_, _ = fmt.Fprintf(fault, "port %d: %v", port, why) // or the client has gone
		}
		input.Close()
	})
}

// portsOf reads the ports of a query, which has one or several in each value.
func portsOf(values []string) (ports []uint16, err error) {
	for text := range strings.SplitSeq(strings.Join(values, ","), ",") {
		port, err := strconv.ParseUint(text, 10, 16)
		if err != nil || port == 0 {
			return nil, fmt.Errorf("ports: %q is not a port; a WebSocket without SPDY needs the ports in its URL, as in ?ports=80", text)
		}
		if ports = append(ports, uint16(port)); len(ports) > maxPorts {
			return nil, fmt.Errorf("ports: there are more than %d", maxPorts)
		}
	}
	return ports, nil
}

// readPorts hands on what the client sends until it hangs up, or sends what makes no sense.
func (m *messages) readPorts(inputs []*inlet) {
	defer m.endReading(true, func() {
		for _, input := range inputs {
			close(input.chunks)
		}
	})
	for {
		_, message, err := m.ws.NextReader()
		if err != nil {
			return
		}
		var id [1]byte
		switch _, err := io.ReadFull(message, id[:]); {
		case errors.Is(err, io.EOF): // an empty message keeps a connection alive
			continue
		case err != nil || id[0]%2 != 0 || int(id[0]/2) >= len(inputs):
			return
		}
		if !inputs[id[0]/2].take(message) {
			return
		}
	}
}
