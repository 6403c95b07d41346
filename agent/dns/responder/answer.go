package responder

import (
	"encoding/binary"
	"errors"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

const (
	headerSize = 12
	// maxLife is how long an answer is kept at most, whatever its server says,
	// maxNegative how long one that there is nothing.
	maxLife     = 24 * time.Hour
	maxNegative = 5 * time.Minute
	// staleTTL is the life of an answer, in seconds, that was good once.
	staleTTL = 30
)

// answer is a server's answer as it came, but for options. It never changes.
type answer struct {
	msg     []byte
	records []record
	code    dnsmessage.RCode
	got     time.Time
	life    time.Duration
}

// record says where one is in the message.
type record struct {
	ttl, end uint16 // offsets
	section  uint8  // of the answer's counts: 1, 2 or 3
}

var errShort = errors.New("truncated DNS message")

// readAnswer takes an answer apart. Its question has been checked: it is one,
// and written without references.
func readAnswer(msg []byte, now time.Time) (*answer, error) {
	if len(msg) < headerSize || len(msg) > maxTCP {
		return nil, errShort
	}
	a := &answer{code: dnsmessage.RCode(msg[3] & 0xf), got: now, life: maxLife}
	off, err := skipName(msg, headerSize)
	if err != nil {
		return nil, err
	}
	off += 4
	negative := time.Duration(-1)
	for section := 1; section <= 3; section++ {
		for range binary.BigEndian.Uint16(msg[4+2*section:]) {
			end, kind, err := a.readRecord(msg, off, section)
			if err != nil {
				return nil, err
			}
			if kind == dnsmessage.TypeOPT { // only what belongs to one connection comes after it
				section = 3
				break
			}
			if kind == dnsmessage.TypeSOA && section == 2 {
				negative = min(a.last(msg), time.Duration(binary.BigEndian.Uint32(msg[end-4:]))*time.Second)
			}
			if section == 1 {
				a.life = min(a.life, a.last(msg))
			}
			off = end
		}
	}
	switch {
	case negative >= 0:
		a.life = min(a.life, negative, maxNegative)
	case len(a.records) == 0 || a.records[0].section != 1:
		a.life = 0 // there is nothing, and nothing says for how long
	}
	a.msg = append(make([]byte, 0, off), msg[:off]...)
	return a, nil
}

// last is the life of the record that was read last.
func (a *answer) last(msg []byte) time.Duration {
	seconds := binary.BigEndian.Uint32(msg[a.records[len(a.records)-1].ttl:])
	if seconds > 1<<31-1 {
		return 0
	}
	return time.Duration(seconds) * time.Second
}

func (a *answer) readRecord(msg []byte, off, section int) (end int, kind dnsmessage.Type, err error) {
	if off, err = skipName(msg, off); err != nil {
		return 0, 0, err
	}
	if off+10 > len(msg) {
		return 0, 0, errShort
	}
	end = off + 10 + int(binary.BigEndian.Uint16(msg[off+8:]))
	if end > len(msg) {
		return 0, 0, errShort
	}
	kind = dnsmessage.Type(binary.BigEndian.Uint16(msg[off:]))
	if kind != dnsmessage.TypeOPT {
		a.records = append(a.records, record{ttl: uint16(off + 4), end: uint16(end), section: uint8(section)})
	}
	return end, kind, nil
}

// skipName returns where a name ends, which may end in a reference.
func skipName(msg []byte, off int) (int, error) {
	for off < len(msg) {
		n := int(msg[off])
		switch {
		case n == 0:
			return off + 1, nil
		case n >= 0xc0:
			if off+2 > len(msg) {
				return 0, errShort
			}
			return off + 2, nil
		case n > 63:
			return 0, errors.New("unknown kind of label")
		}
		off += 1 + n
	}
	return 0, errShort
}

// fresh says whether the answer may still be given.
func (a *answer) fresh(now time.Time) bool { return now.Sub(a.got) < a.life }

// forQuestion writes the answer for a client that asked the same question.
func (a *answer) forQuestion(q *question, now time.Time) []byte {
	room := q.size
	if q.edns {
		room -= optionSize
	}
	end, counts, cut := a.fit(room)
	msg := append(make([]byte, 0, end+optionSize), a.msg[:end]...)
	binary.BigEndian.PutUint16(msg, q.header.ID)
	flags := flagResponse | flagRecursionAvailable | uint16(a.code) | binary.BigEndian.Uint16(msg[2:])&flagAuthentic
	if cut {
		flags |= flagTruncated
	}
	if q.header.RecursionDesired {
		flags |= flagRecursionDesired
	}
	if q.header.CheckingDisabled {
		flags |= flagCheckingDisabled
	}
	binary.BigEndian.PutUint16(msg[2:], flags)
	for i, n := range counts {
		binary.BigEndian.PutUint16(msg[6+2*i:], n)
	}
	for i, c := range q.Name.Data[:q.Name.Length] { // as the client wrote it
		if c != '.' {
			msg[headerSize+1+i] = c
		}
	}
	a.age(msg, now)
	if q.edns {
		binary.BigEndian.PutUint16(msg[10:], counts[2]+1)
		msg = append(msg, 0, 0, byte(dnsmessage.TypeOPT), ownSize>>8, ownSize&0xff, 0, 0, 0, 0, 0, 0)
		if q.secure {
			msg[len(msg)-4] = 0x80
		}
	}
	return msg
}

const (
	optionSize = 11

	flagResponse           uint16 = 1 << 15
	flagTruncated          uint16 = 1 << 9
	flagRecursionDesired   uint16 = 1 << 8
	flagRecursionAvailable uint16 = 1 << 7
	flagAuthentic          uint16 = 1 << 5
	flagCheckingDisabled   uint16 = 1 << 4
)

// fit says how many whole records have room, by section, and whether some that
// matter have none.
func (a *answer) fit(room int) (end int, counts [3]uint16, cut bool) {
	end, _ = skipName(a.msg, headerSize) // readAnswer has done it
	end += 4
	for _, r := range a.records {
		if int(r.end) > room {
			return end, counts, r.section < 3
		}
		end = int(r.end)
		counts[r.section-1]++
	}
	return end, counts, false
}

// age writes how long each record is still good.
func (a *answer) age(msg []byte, now time.Time) {
	old := uint32(now.Sub(a.got) / time.Second)
	stale := a.life > 0 && !a.fresh(now) // TTL 0 stays 0
	for _, r := range a.records {
		if int(r.end) > len(msg) {
			return
		}
		seconds := binary.BigEndian.Uint32(msg[r.ttl:])
		switch {
		case stale:
			seconds = staleTTL
		case seconds > 1<<31-1 || seconds < old:
			seconds = 0
		default:
			seconds -= old
		}
		binary.BigEndian.PutUint32(msg[r.ttl:], seconds)
	}
}

// resources are the answer's records that an alias may lead to.
func (a *answer) resources(now time.Time) ([]dnsmessage.Resource, error) {
	msg := append([]byte(nil), a.msg...)
	a.age(msg, now)
	var p dnsmessage.Parser
	if _, err := p.Start(msg); err != nil {
		return nil, err
	}
	if err := p.SkipAllQuestions(); err != nil {
		return nil, err
	}
	var list []dnsmessage.Resource
	for {
		h, err := p.AnswerHeader()
		if err == dnsmessage.ErrSectionDone {
			return list, nil
		}
		if err != nil {
			return nil, err
		}
		switch h.Type {
		case dnsmessage.TypeA, dnsmessage.TypeAAAA, dnsmessage.TypeCNAME, dnsmessage.TypeSRV, dnsmessage.TypeTXT, dnsmessage.TypePTR:
			r, err := p.Answer()
			if err != nil {
				return nil, err
			}
			list = append(list, r)
		default:
			if err := p.SkipAnswer(); err != nil {
				return nil, err
			}
		}
	}
}
