package responder

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

const (
	// tryTime is how long one server is waited for before the next one, or the same
	// one, is asked too.
	tryTime = 700 * time.Millisecond
	// askTime bounds the whole: clients give up after five seconds.
	askTime = 4 * time.Second
	// maxForged is how many answers to something else make a server be asked over
	// TCP, where nobody can answer in its place.
	maxForged = 8
)

// errForged says that somebody answers in a server's place.
var errForged = errors.New("unsolicited DNS responses")

// asker asks servers, and knows its own questions again: a server of the machine
// may ask this responder in its turn.
type asker struct{ sent sync.Map } // by dnsmessage.Name

// fewCapitals are in names that anybody may have written so.
const fewCapitals = 3

// own says whether a question is one of those that wait for an answer. Nobody else
// writes a name with just these capitals.
func (s *asker) own(n dnsmessage.Name) bool {
	capitals := 0
	for _, c := range n.Data[:n.Length] {
		if 'A' <= c && c <= 'Z' {
			capitals++
		}
	}
	_, sent := s.sent.Load(n)
	return sent && capitals >= fewCapitals
}

// exchange asks one server: by packet, and over TCP what does not fit or cannot
// be trusted.
func (s *asker) exchange(ctx context.Context, server netip.AddrPort, k key) (*answer, error) {
	a, exact, err := s.ask(ctx, "udp", server, k, true)
	if err == nil && (a.code == dnsmessage.RCodeFormatError || a.code == dnsmessage.RCodeNotImplemented) {
		a, exact, err = s.ask(ctx, "udp", server, k, false) // it may be older than options
	}
	if err != nil && !errors.Is(err, errForged) || err == nil && exact && !a.truncated() {
		return a, err
	}
	sure, _, tcpErr := s.ask(ctx, "tcp", server, k, true)
	if tcpErr != nil && err == nil {
		return a, nil // better than none: it had the port and the ID right
	}
	return sure, tcpErr
}

func (a *answer) truncated() bool { return binary.BigEndian.Uint16(a.msg[2:])&flagTruncated != 0 }

// ask sends one question from a port of its own and waits for its answer. It is
// exact if it repeats the name letter by letter, as most servers do.
func (s *asker) ask(ctx context.Context, network string, server netip.AddrPort, k key, options bool) (a *answer, exact bool, err error) {
	id, name, err := disguise(k.name)
	if err != nil {
		return nil, false, err
	}
	s.sent.Store(name, nil)
	defer s.sent.Delete(name)
	sent := dnsmessage.Question{Name: name, Type: k.kind, Class: dnsmessage.ClassINET}
	msg, err := k.message(id, sent, options)
	if err != nil {
		return nil, false, fmt.Errorf("DNS query for %s: %w", k.name, err)
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, server.String())
	if err != nil {
		return nil, false, err
	}
	defer conn.Close()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	if network == "tcp" {
		msg = append(binary.BigEndian.AppendUint16(nil, uint16(len(msg))), msg...)
	}
	if _, err := conn.Write(msg); err != nil {
		return nil, false, err
	}
	for range maxForged {
		reply, err := receive(conn, network)
		if err != nil {
			return nil, false, err
		}
		if got, ok := questionOf(reply, id); ok && lower(got.Name) == k.name && got.Type == k.kind && got.Class == sent.Class {
			a, err := readAnswer(reply, time.Now())
			return a, got == sent, err
		}
	}
	return nil, false, fmt.Errorf("%v: %w", server, errForged)
}

// disguise draws what an answer must repeat: whoever does not see the question
// has to guess an ID, a port and which letters are capitals.
func disguise(text string) (uint16, dnsmessage.Name, error) {
	name, err := dnsmessage.NewName(text)
	if err != nil {
		return 0, name, fmt.Errorf("name %q: %w", text, err)
	}
	var random [2 + 256/8]byte
	rand.Read(random[:])
	for i, c := range name.Data[:name.Length] {
		if 'a' <= c && c <= 'z' && random[2+i/8]>>(i%8)&1 == 1 {
			name.Data[i] = c - 'a' + 'A'
		}
	}
	return binary.BigEndian.Uint16(random[:]), name, nil
}

func (k *key) message(id uint16, q dnsmessage.Question, options bool) ([]byte, error) {
	b := dnsmessage.NewBuilder(nil, dnsmessage.Header{ID: id, RecursionDesired: true, CheckingDisabled: !k.checking})
	m := message{Builder: &b}
	m.do(b.StartQuestions())
	m.do(b.Question(q))
	if options {
		m.do(b.StartAdditionals())
		var o dnsmessage.ResourceHeader
		m.do(o.SetEDNS0(ownSize, 0, k.secure))
		m.do(b.OPTResource(o, dnsmessage.OPTResource{}))
	}
	if m.err != nil {
		return nil, m.err
	}
	return b.Finish()
}

func receive(conn net.Conn, network string) ([]byte, error) {
	if network == "tcp" {
		return readFrame(conn)
	}
	buf := make([]byte, maxUDP)
	n, err := conn.Read(buf)
	return buf[:n], err
}

// readFrame reads a message from a stream, where its length is before it.
func readFrame(r io.Reader) ([]byte, error) {
	var size [2]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return nil, err
	}
	msg := make([]byte, binary.BigEndian.Uint16(size[:]))
	_, err := io.ReadFull(r, msg)
	return msg, err
}

// questionOf returns what a message with this ID answers.
func questionOf(msg []byte, id uint16) (q dnsmessage.Question, ok bool) {
	var p dnsmessage.Parser
	h, err := p.Start(msg)
	if err != nil || !h.Response || h.ID != id {
		return q, false
	}
	if q, err = p.Question(); err != nil {
		return q, false
	}
	_, err = p.Question()
	return q, err == dnsmessage.ErrSectionDone
}
