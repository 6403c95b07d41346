package firewall

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// nftEffect interprets a rule's expressions. A register that is nil has an unknown value.
func (tr *trace) nftEffect(table nftEditor, expressions attrs) effect {
	p, e := tr.syn, effect{match: always}
	registers := map[uint64][]byte{}
	for _, expression := range expressions.each {
		data := expression.get(unix.NFTA_EXPR_DATA)
		number := func(kind uint16) uint64 { return data.get(kind).number() }
		value := func(kind uint16) []byte { return data.get(kind).get(unix.NFTA_DATA_VALUE) }
		m := always
		switch expression.get(unix.NFTA_EXPR_NAME).text() {
		case "counter", "objref", "log":
		case "meta":
			registers[number(unix.NFTA_META_DREG)] = p.meta(number(unix.NFTA_META_KEY))
		case "ct":
			registers[number(unix.NFTA_CT_DREG)] = conntrackValue(number(unix.NFTA_CT_KEY))
		case "payload":
			field := p.field(number(unix.NFTA_PAYLOAD_BASE), number(unix.NFTA_PAYLOAD_OFFSET), number(unix.NFTA_PAYLOAD_LEN))
			registers[number(unix.NFTA_PAYLOAD_DREG)] = field
		case "bitwise":
			result := bitwise(registers[number(unix.NFTA_BITWISE_SREG)], value(unix.NFTA_BITWISE_MASK), value(unix.NFTA_BITWISE_XOR))
			registers[number(unix.NFTA_BITWISE_DREG)] = result
		case "cmp":
			m = compare(registers[number(unix.NFTA_CMP_SREG)], number(unix.NFTA_CMP_OP), value(unix.NFTA_CMP_DATA))
		case "range":
			v := registers[number(unix.NFTA_RANGE_SREG)]
			m = min(compare(v, unix.NFT_CMP_GTE, value(unix.NFTA_RANGE_FROM_DATA)), compare(v, unix.NFT_CMP_LTE, value(unix.NFTA_RANGE_TO_DATA)))
			m = m.invertedIf(number(unix.NFTA_RANGE_OP) == unix.NFT_RANGE_NEQ)
		case "lookup":
			var element attrs
			m, element = tr.lookUp(table, data.get(unix.NFTA_LOOKUP_SET).text(), registers[number(unix.NFTA_LOOKUP_SREG)])
			m = m.invertedIf(number(unix.NFTA_LOOKUP_FLAGS)&unix.NFT_LOOKUP_F_INV != 0)
			switch into := data.get(unix.NFTA_LOOKUP_DREG); {
			case into == nil:
			case into.number() != unix.NFT_REG_VERDICT:
				registers[into.number()] = nil
			case m == perhaps:
				e.action = doAccept // the map may have that verdict
			default:
				e.action, e.target = verdictOf(element.get(unix.NFTA_SET_ELEM_DATA))
			}
		case "match":
			m = p.matchExtension(data.get(unix.NFTA_MATCH_NAME).text(), data.get(unix.NFTA_MATCH_INFO))
		case "immediate":
			registers[number(unix.NFTA_IMMEDIATE_DREG)] = nil
			e.action, e.target = verdictOf(data.get(unix.NFTA_IMMEDIATE_DATA))
		case "reject":
			e.action = doDeny
		case "target":
			if data.get(unix.NFTA_TARGET_NAME).text() == "REJECT" {
				e.action = doDeny
			}
		case "queue":
			m, e.action = perhaps, doAccept
		default:
			m = perhaps
			clear(registers)
		}
		if e.match = min(e.match, m); e.match == never {
			break
		}
	}
	return e
}

func verdictOf(data attrs) (action, string) {
	v := data.get(unix.NFTA_DATA_VERDICT)
	if v == nil {
		return doNothing, ""
	}
	actions := map[int32]action{nfDrop: doDeny, nfAccept: doAccept, unix.NFT_RETURN: doReturn, unix.NFT_JUMP: doJump, unix.NFT_GOTO: doGoto}
	return actions[int32(v.get(unix.NFTA_VERDICT_CODE).number())], v.get(unix.NFTA_VERDICT_CHAIN).text()
}

func (p *syn) meta(key uint64) []byte {
	family, etherType := byte(unix.NFPROTO_IPV4), uint16(unix.ETH_P_IP)
	if p.to.Addr().Is6() {
		family, etherType = unix.NFPROTO_IPV6, unix.ETH_P_IPV6
	}
	return map[uint64][]byte{
		unix.NFT_META_L4PROTO:  {unix.IPPROTO_TCP},
		unix.NFT_META_NFPROTO:  {family},
		unix.NFT_META_PROTOCOL: binary.BigEndian.AppendUint16(nil, etherType),
		unix.NFT_META_PKTTYPE:  {unix.PACKET_HOST},
		unix.NFT_META_IIFNAME:  p.linkName(),
		unix.NFT_META_IIF:      binary.NativeEndian.AppendUint32(nil, uint32(p.link.Index)),
	}[key]
}

func conntrackValue(key uint64) []byte {
	return map[uint64][]byte{
		unix.NFT_CT_STATE:  binary.NativeEndian.AppendUint32(nil, stateNew),
		unix.NFT_CT_STATUS: make([]byte, 4), // without NAT
	}[key]
}

// field returns a part of a header, or nil if that is unknown.
func (p *syn) field(base, offset, size uint64) []byte {
	known := map[uint64][]byte{} // by offset
	switch {
	case base == unix.NFT_PAYLOAD_TRANSPORT_HEADER:
		known[0] = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, clientPort), p.to.Port())
		known[13] = []byte{flagSYN}
	case base == unix.NFT_PAYLOAD_NETWORK_HEADER && p.to.Addr().Is6():
		known[6], known[24] = []byte{unix.IPPROTO_TCP}, p.to.Addr().AsSlice()
	case base == unix.NFT_PAYLOAD_NETWORK_HEADER:
		known[9], known[16] = []byte{unix.IPPROTO_TCP}, p.to.Addr().AsSlice()
	}
	for at, part := range known {
		if at <= offset && offset+size <= at+uint64(len(part)) {
			return part[offset-at:][:size]
		}
	}
	return nil
}

func bitwise(value, mask, xor []byte) []byte {
	if len(mask) == 0 || len(value) < len(mask) || len(xor) != len(mask) {
		return nil
	}
	result := make([]byte, len(mask))
	for i := range result {
		result[i] = value[i]&mask[i] ^ xor[i]
	}
	return result
}

func compare(value []byte, operator uint64, with []byte) match {
	if len(value) < len(with) {
		return perhaps
	}
	order := bytes.Compare(value[:len(with)], with)
	return matchIf(map[uint64]bool{
		unix.NFT_CMP_EQ: order == 0, unix.NFT_CMP_NEQ: order != 0,
		unix.NFT_CMP_LT: order < 0, unix.NFT_CMP_LTE: order <= 0,
		unix.NFT_CMP_GT: order > 0, unix.NFT_CMP_GTE: order >= 0,
	}[operator])
}

// lookUp finds a value in a set or map. An interval is stored as its first key, and the key after its last.
func (tr *trace) lookUp(table nftEditor, set string, value []byte) (match, attrs) {
	if value == nil {
		return perhaps, nil
	}
	elements, err := table.elements(set)
	tr.err = cmp.Or(tr.err, err)
	key := func(e attrs) []byte { return e.get(unix.NFTA_SET_ELEM_KEY).get(unix.NFTA_DATA_VALUE) }
	isEnd := func(e attrs) bool {
		return e.get(unix.NFTA_SET_ELEM_FLAGS).number()&unix.NFT_SET_ELEM_INTERVAL_END != 0
	}
	var below attrs // the last element up to the value
	for _, e := range elements {
		if len(key(e)) != len(value) { // a concatenation, or a default
			return perhaps, nil
		}
		order := bytes.Compare(key(e), key(below))
		if bytes.Compare(key(e), value) <= 0 && (order > 0 || (order == 0 && !isEnd(e))) {
			below = e
		}
	}
	if below == nil || isEnd(below) {
		return never, nil
	}
	return matchIf(bytes.Equal(key(below), value) || slices.ContainsFunc(elements, isEnd)), below
}

func (e nftEditor) elements(set string) (all []attrs, err error) {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	lists, err := query(c, unix.NFT_MSG_GETSETELEM, netlink.Dump, e.family,
		netlink.Attribute{Type: unix.NFTA_SET_ELEM_LIST_TABLE, Data: []byte(e.table + "\x00")},
		netlink.Attribute{Type: unix.NFTA_SET_ELEM_LIST_SET, Data: []byte(set + "\x00")})
	for _, list := range lists {
		for _, element := range list.get(unix.NFTA_SET_ELEM_LIST_ELEMENTS).each {
			all = append(all, element)
		}
	}
	return all, err
}
