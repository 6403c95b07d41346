package responder

import (
	"errors"

	"golang.org/x/net/dns/dnsmessage"
)

const (
	// plainSize is what a client takes that does not say more.
	plainSize = 512
	// maxUDP is the largest answer in a packet. It does not leave the machine,
	// where fragments are not lost.
	maxUDP = 4096
	maxTCP = 65535
	// ownSize is what the responder takes in a packet, from clients and servers.
	ownSize = 1232
)

// question is what a client wants to know, and in which form it takes the answer.
type question struct {
	header dnsmessage.Header
	dnsmessage.Question
	name string // in lower case
	size int    // of the largest answer
	edns bool
	// secure asks for signatures too.
	secure bool
}

// errDrop says that a message must not be answered.
var errDrop = errors.New("not a DNS query")

// codeError is a question that is answered with nothing but a code.
type codeError dnsmessage.RCode

func (e codeError) Error() string { return dnsmessage.RCode(e).String() }

// readQuestion reads a message of a client. With a codeError the question holds
// as much as the answer repeats.
func readQuestion(msg []byte, tcp bool) (*question, error) {
	var p dnsmessage.Parser
	h, err := p.Start(msg)
	if err != nil || h.Response { // answering answers would go on for ever
		return nil, errDrop
	}
	q := &question{header: h, size: plainSize}
	if tcp {
		q.size = maxTCP
	}
	q.Question, err = p.Question()
	if h.OpCode != 0 {
		return q, codeError(dnsmessage.RCodeNotImplemented)
	}
	if err != nil {
		return q, codeError(dnsmessage.RCodeFormatError)
	}
	q.name = lower(q.Name)
	if _, err := p.Question(); err != dnsmessage.ErrSectionDone {
		return q, codeError(dnsmessage.RCodeFormatError)
	}
	if err := errors.Join(p.SkipAllAnswers(), p.SkipAllAuthorities(), q.readOptions(&p, tcp)); err != nil {
		return q, codeError(dnsmessage.RCodeFormatError)
	}
	const first, last = 128, 254 // types that ask for something else than records
	if q.Class != dnsmessage.ClassINET || q.Type >= first && q.Type <= last {
		return q, codeError(dnsmessage.RCodeRefused)
	}
	return q, nil
}

// lower returns a name in lower case. Names are bytes, of which only the letters
// of ASCII have two cases.
func lower(n dnsmessage.Name) string {
	for i, c := range n.Data[:n.Length] {
		if 'A' <= c && c <= 'Z' {
			n.Data[i] = c - 'A' + 'a'
		}
	}
	return n.String()
}

func (q *question) readOptions(p *dnsmessage.Parser, tcp bool) error {
	for {
		h, err := p.AdditionalHeader()
		if err == dnsmessage.ErrSectionDone {
			return nil
		}
		if err != nil {
			return err
		}
		if h.Type == dnsmessage.TypeOPT {
			if q.edns {
				return errors.New("duplicate EDNS OPT record")
			}
			q.edns, q.secure = true, h.DNSSECAllowed()
			if !tcp {
				q.size = min(max(int(h.Class), plainSize), maxUDP)
			}
		}
		if err := p.SkipAdditional(); err != nil {
			return err
		}
	}
}

// answerHeader is how an answer to q begins.
func (q *question) answerHeader(code dnsmessage.RCode) dnsmessage.Header {
	return dnsmessage.Header{
		ID: q.header.ID, Response: true, OpCode: q.header.OpCode, RCode: code, RecursionAvailable: true,
		RecursionDesired: q.header.RecursionDesired, CheckingDisabled: q.header.CheckingDisabled,
	}
}
