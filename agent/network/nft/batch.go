package nft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// listLimit bounds the elements of one message, in bytes: the length of what
// holds them has 16 bits.
const listLimit = 60 << 10

// batch is the messages of one transaction, as the kernel reads them.
type batch struct {
	table  string
	family Family
	data   []byte
	header int // where the last message begins
	err    error
}

func newBatch(f Family, table string) *batch {
	b := &batch{table: table, family: f}
	b.beginMessage(unix.NFNL_MSG_BATCH_BEGIN, 0)
	return b
}

// beginMessage ends the previous message, and begins one without a table attribute.
func (b *batch) beginMessage(kind, flags uint16) {
	b.finish()
	b.header = len(b.data)
	b.data = append(b.data, 0, 0, 0, 0) // the length
	b.data = binary.NativeEndian.AppendUint16(b.data, kind)
	b.data = binary.NativeEndian.AppendUint16(b.data, unix.NLM_F_REQUEST|flags)
	b.data = append(b.data, 0, 0, 0, 0, 0, 0, 0, 0) // sequence and port, which the kernel does not need
	family, resource := b.family.Number(), uint16(0)
	if kind == unix.NFNL_MSG_BATCH_BEGIN || kind == unix.NFNL_MSG_BATCH_END {
		family, resource = 0, unix.NFNL_SUBSYS_NFTABLES
	}
	b.data = append(b.data, family, 0)
	b.data = binary.BigEndian.AppendUint16(b.data, resource)
}

func (b *batch) finish() {
	if len(b.data) > 0 {
		binary.NativeEndian.PutUint32(b.data[b.header:], uint32(len(b.data)-b.header))
	}
}

// message begins one that says to which table it belongs.
func (b *batch) message(kind, flags uint16) {
	b.beginMessage(unix.NFNL_SUBSYS_NFTABLES<<8|kind, flags)
	b.text(1, b.table) // NFTA_*_TABLE, and NFTA_TABLE_NAME
}

// end closes the transaction. The kernel acknowledges only its last message, or reports the first that
// fails.
func (b *batch) end() []byte {
	flags := b.data[b.header+6:]
	binary.NativeEndian.PutUint16(flags, binary.NativeEndian.Uint16(flags)|unix.NLM_F_ACK)
	b.beginMessage(unix.NFNL_MSG_BATCH_END, 0)
	b.finish()
	return b.data
}

func (b *batch) bytes(kind uint16, value []byte) {
	b.data = binary.NativeEndian.AppendUint16(b.data, uint16(4+len(value)))
	b.data = binary.NativeEndian.AppendUint16(b.data, kind)
	b.data = append(b.data, value...)
	b.data = append(b.data, make([]byte, -len(value)&3)...)
}

func (b *batch) text(kind uint16, value string) { b.bytes(kind, append([]byte(value), 0)) }

func (b *batch) number(kind uint16, value uint32) {
	b.bytes(kind, binary.BigEndian.AppendUint32(nil, value))
}

// nest puts the attributes that fill adds into one.
func (b *batch) nest(kind uint16, fill func()) {
	at := b.open(kind)
	fill()
	b.close(at)
}

func (b *batch) open(kind uint16) int {
	at := len(b.data)
	b.data = append(b.data, 0, 0)
	b.data = binary.NativeEndian.AppendUint16(b.data, unix.NLA_F_NESTED|kind)
	return at
}

func (b *batch) close(at int) {
	if len(b.data)-at > 0xffff {
		b.err = errors.Join(b.err, errors.New("a rule is too long"))
	}
	binary.NativeEndian.PutUint16(b.data[at:], uint16(len(b.data)-at))
}

// add puts the steps into the transaction.
func (b *batch) add(steps []change) {
	for i := range steps {
		switch s := &steps[i]; s.do {
		case addSet:
			b.addSet(s.set)
		case deleteSet:
			b.message(unix.NFT_MSG_DELSET, 0)
			b.text(unix.NFTA_SET_NAME, s.set.Name)
		case addElements:
			b.elements(unix.NFT_MSG_NEWSETELEM, unix.NLM_F_CREATE, s.set, s.elements)
		case deleteElements:
			b.elements(unix.NFT_MSG_DELSETELEM, 0, s.set, s.elements)
		case addChain:
			b.addChain(s.chain)
		case deleteChain:
			b.message(unix.NFT_MSG_DELCHAIN, 0)
			b.text(unix.NFTA_CHAIN_NAME, s.chain.Name)
		case clearChain:
			b.message(unix.NFT_MSG_DELRULE, 0)
			b.text(unix.NFTA_RULE_CHAIN, s.chain.Name)
		case addRules:
			for _, r := range s.chain.Rules {
				b.addRule(s.chain, r)
			}
		}
	}
}

func (b *batch) addChain(c *Chain) {
	b.message(unix.NFT_MSG_NEWCHAIN, unix.NLM_F_CREATE)
	b.text(unix.NFTA_CHAIN_NAME, c.Name)
	if h := c.Hook; h != nil {
		b.nest(unix.NFTA_CHAIN_HOOK, func() {
			b.number(unix.NFTA_HOOK_HOOKNUM, h.Number)
			b.number(unix.NFTA_HOOK_PRIORITY, uint32(h.Priority))
		})
		b.number(unix.NFTA_CHAIN_POLICY, 1) // accept
		b.text(unix.NFTA_CHAIN_TYPE, h.Type)
	}
}

func (b *batch) addRule(c *Chain, r Rule) {
	b.message(unix.NFT_MSG_NEWRULE, unix.NLM_F_CREATE|unix.NLM_F_APPEND)
	b.text(unix.NFTA_RULE_CHAIN, c.Name)
	b.nest(unix.NFTA_RULE_EXPRESSIONS, func() {
		for _, e := range r {
			b.expression(c, e)
		}
	})
}

func (b *batch) expression(c *Chain, e expr.Any) {
	switch e := e.(type) {
	case OriginalDestination:
		b.loadTuple([...]uint32{unix.NFT_CT_DST_IP, unix.NFT_CT_DST_IP6}[b.family], e.Register, 0) // IP_CT_DIR_ORIGINAL
		return
	case ReplyDestination:
		b.loadTuple([...]uint32{unix.NFT_CT_DST_IP, unix.NFT_CT_DST_IP6}[b.family], e.Register, 1) // IP_CT_DIR_REPLY
		return
	case *expr.Ct:
		if slices.Contains([]expr.CtKey{expr.CtKeySRC, expr.CtKeyDST, expr.CtKeyPROTOSRC, expr.CtKeyPROTODST}, e.Key) && !e.SourceRegister {
			b.loadTuple(uint32(e.Key), e.Register, byte(e.Direction))
			return
		}
	}
	data, err := expr.Marshal(b.family.Number(), e)
	if err != nil {
		b.err = errors.Join(b.err, fmt.Errorf("rule of chain %s: %w", c.Name, err))
	}
	b.bytes(unix.NLA_F_NESTED|unix.NFTA_LIST_ELEM, data)
}

// loadTuple loads an address or a port of the connection. The library would send the direction in four
// bytes, and the kernel would log a warning for each such rule.
func (b *batch) loadTuple(key, register uint32, direction byte) {
	b.nest(unix.NFTA_LIST_ELEM, func() {
		b.text(unix.NFTA_EXPR_NAME, "ct")
		b.nest(unix.NFTA_EXPR_DATA, func() {
			b.number(unix.NFTA_CT_KEY, key)
			b.number(unix.NFTA_CT_DREG, register)
			b.bytes(unix.NFTA_CT_DIRECTION, []byte{direction})
		})
	})
}
