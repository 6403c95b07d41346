package firewall

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Rules are read from netlink directly: package nftables silently skips expressions that it does
// not know, which would make a specific deny rule look like a catch-all.

const (
	nfDrop, nfAccept = 0, 1
	tableOwned       = 0x2 // NFT_TABLE_F_OWNER

	newRule    = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_NEWRULE
	deleteRule = unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_DELRULE
)

var (
	hooks     = map[uint32]string{unix.NF_INET_LOCAL_IN: "input", unix.NF_INET_FORWARD: "forward", unix.NF_INET_LOCAL_OUT: "output"}
	families  = map[byte]string{unix.NFPROTO_IPV4: "ip", unix.NFPROTO_IPV6: "ip6", unix.NFPROTO_INET: "inet"}
	markBytes = binary.NativeEndian.AppendUint32(nil, Mark)
)

// attrs is a list of netlink attributes, or the value of one. What is missing reads as zero.
type attrs []byte

func (a attrs) each(yield func(uint16, attrs) bool) {
	d, err := netlink.NewAttributeDecoder(a)
	for err == nil && d.Next() && yield(d.Type(), d.Bytes()) {
	}
}

func (a attrs) get(kind uint16) attrs {
	for k, value := range a.each {
		if k == kind {
			return value
		}
	}
	return nil
}

func (a attrs) text() string { return unix.ByteSliceToString(a) }

func (a attrs) number() (n uint64) {
	for _, b := range a {
		n = n<<8 | uint64(b)
	}
	return n
}

func query(c *netlink.Conn, kind netlink.HeaderType, flags netlink.HeaderFlags, family byte, filter ...netlink.Attribute) ([]attrs, error) {
	data, err := netlink.MarshalAttributes(filter)
	if err != nil {
		return nil, err
	}
	messages, err := c.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | kind, Flags: netlink.Request | flags},
		Data:   append([]byte{family, 0, 0, 0}, data...),
	})
	var out []attrs
	for _, m := range messages {
		if len(m.Data) > 4 {
			out = append(out, m.Data[4:])
		}
	}
	return out, err
}

// readNFT reads the foreign tables if any rule has changed. After a change in the middle of
// that, the next call reads them again.
func (k *Keeper) readNFT() error {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if errors.Is(err, unix.EPROTONOSUPPORT) {
		return nil // no netfilter
	}
	if err != nil {
		return err
	}
	defer c.Close()
	answers, err := query(c, unix.NFT_MSG_GETGEN, 0, 0)
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP) {
		return nil // no nf_tables
	}
	if err != nil || len(answers) == 0 {
		return err
	}
	generation := uint32(answers[0].get(unix.NFTA_GEN_ID).number())
	if generation == k.generation {
		return nil
	}
	var all []*table
	for _, family := range []byte{unix.NFPROTO_IPV4, unix.NFPROTO_IPV6, unix.NFPROTO_INET} {
		tables, err := k.readFamily(c, family, generation)
		if err != nil {
			return err
		}
		all = append(all, tables...)
	}
	k.generation, k.cached = generation, all
	return nil
}

func (k *Keeper) readFamily(c *netlink.Conn, family byte, generation uint32) (out []*table, err error) {
	tables, err := query(c, unix.NFT_MSG_GETTABLE, netlink.Dump, family)
	if err != nil {
		return nil, err
	}
	chains, err := query(c, unix.NFT_MSG_GETCHAIN, netlink.Dump, family)
	if err != nil {
		return nil, err
	}
	for _, a := range tables {
		name, flags := a.get(unix.NFTA_TABLE_NAME).text(), a.get(unix.NFTA_TABLE_FLAGS).number()
		t := &table{name: families[family] + " " + name, chains: map[string][]rule{}, bases: filterChains(chains, name),
			ipv6: family == unix.NFPROTO_IPV6, dual: family == unix.NFPROTO_INET,
			zoned: name == "firewalld", editor: nftEditor{family, name, generation}}
		// firewalld drops everything with a table of its own during a reload, and in panic mode.
		if name == k.Own && family != unix.NFPROTO_INET || name == "firewalld_policy_drop" || flags&unix.NFT_TABLE_F_DORMANT != 0 || len(t.bases) == 0 {
			continue
		}
		if flags&tableOwned != 0 {
			t.locked = "another process owns the table"
		}
		if t.zoned {
			t.unlock = unlockFirewalld
		}
		rules, err := query(c, unix.NFT_MSG_GETRULE, netlink.Dump, family, netlink.Attribute{Type: unix.NFTA_RULE_TABLE, Data: []byte(name + "\x00")})
		if err != nil {
			return nil, err
		}
		for _, r := range rules {
			chain := r.get(unix.NFTA_RULE_CHAIN).text()
			parsed := parseRule(r)
			if k.detailed {
				parsed.raw = r.get(unix.NFTA_RULE_EXPRESSIONS)
			}
			t.chains[chain] = append(t.chains[chain], parsed)
		}
		out = append(out, t)
	}
	return out, nil
}

func filterChains(chains []attrs, table string) (out []base) {
	for _, c := range chains {
		at := c.get(unix.NFTA_CHAIN_HOOK)
		hook := hooks[uint32(at.get(unix.NFTA_HOOK_HOOKNUM).number())]
		if hook != "" && c.get(unix.NFTA_CHAIN_TABLE).text() == table && c.get(unix.NFTA_CHAIN_TYPE).text() == "filter" {
			out = append(out, base{name: c.get(unix.NFTA_CHAIN_NAME).text(), hook: hook,
				drops: c.get(unix.NFTA_CHAIN_POLICY).number() == nfDrop, early: int32(at.get(unix.NFTA_HOOK_PRIORITY).number()) <= Priority})
		}
	}
	return out
}

func parseRule(a attrs) rule {
	r := rule{handle: a.get(unix.NFTA_RULE_HANDLE).number(), ours: bytes.Contains(a.get(unix.NFTA_RULE_USERDATA), []byte(comment))}
	loadsMark := false
	for _, e := range a.get(unix.NFTA_RULE_EXPRESSIONS).each {
		data := e.get(unix.NFTA_EXPR_DATA)
		switch e.get(unix.NFTA_EXPR_NAME).text() {
		case "counter", "objref":
		case "log":
			r.logs = true
		case "limit":
			r.limited = true
		case "reject":
			r.verdict = deny
		case "match":
			r.addMatch(data.get(unix.NFTA_MATCH_NAME).text(), data.get(unix.NFTA_MATCH_INFO))
		case "target":
			r.addTarget(data.get(unix.NFTA_TARGET_NAME).text())
		case "meta":
			loadsMark = data.get(unix.NFTA_META_KEY).number() == unix.NFT_META_MARK
		case "cmp":
			r.conditional = true
			r.marked = r.marked || loadsMark && data.get(unix.NFTA_CMP_OP).number() == unix.NFT_CMP_EQ &&
				bytes.Equal(data.get(unix.NFTA_CMP_DATA).get(unix.NFTA_DATA_VALUE), markBytes)
		case "immediate":
			v := data.get(unix.NFTA_IMMEDIATE_DATA).get(unix.NFTA_DATA_VERDICT)
			switch code := int32(v.get(unix.NFTA_VERDICT_CODE).number()); {
			case v == nil:
			case code == nfDrop:
				r.verdict = deny
			case code == nfAccept, code == unix.NFT_RETURN:
				r.verdict = leave
			case code == unix.NFT_JUMP, code == unix.NFT_GOTO:
				r.verdict, r.target = jump, v.get(unix.NFTA_VERDICT_CHAIN).text()
			}
		default:
			r.conditional = true
		}
	}
	return r
}

// nftEditor edits a table as it was in one generation of the kernel's rules.
type nftEditor struct {
	family     byte
	table      string
	generation uint32
}

// accept has only expressions that iptables-nft can read: it refuses a table with others.
var accept = []expr.Any{
	&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
	&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: markBytes, Xor: make([]byte, 4)},
	&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: markBytes},
	&expr.Counter{},
	&expr.Verdict{Kind: expr.VerdictAccept},
}

// place is one transaction, which fails with ERESTART in a later generation: after a reload the
// handles may be those of other rules.
func (e nftEditor) place(_ context.Context, chain string, rules []rule, at int) error {
	var batch []netlink.Message
	var errs []error
	add := func(kind netlink.HeaderType, flags netlink.HeaderFlags, fill func(*netlink.AttributeEncoder)) {
		a := netlink.NewAttributeEncoder()
		a.ByteOrder = binary.BigEndian
		if kind>>8 == unix.NFNL_SUBSYS_NFTABLES {
			a.String(unix.NFTA_RULE_TABLE, e.table)
			a.String(unix.NFTA_RULE_CHAIN, chain)
		}
		fill(a)
		data, err := a.Encode()
		errs = append(errs, err)
		batch = append(batch, netlink.Message{Header: netlink.Header{Type: kind, Flags: netlink.Request | flags},
			Data: append([]byte{e.family, 0, 0, unix.NFNL_SUBSYS_NFTABLES}, data...)})
	}
	add(unix.NFNL_MSG_BATCH_BEGIN, 0, func(a *netlink.AttributeEncoder) { a.Uint32(unix.NFNL_BATCH_GENID, e.generation) })
	if at == len(rules) {
		add(newRule, netlink.Create|netlink.Append, e.encodeAccept)
	} else if at != nowhere {
		add(newRule, netlink.Create, func(a *netlink.AttributeEncoder) {
			a.Uint64(unix.NFTA_RULE_POSITION, rules[at].handle)
			e.encodeAccept(a)
		})
	}
	for _, r := range rules {
		if r.ours {
			add(deleteRule, 0, func(a *netlink.AttributeEncoder) { a.Uint64(unix.NFTA_RULE_HANDLE, r.handle) })
		}
	}
	batch[len(batch)-1].Header.Flags |= netlink.Acknowledge
	add(unix.NFNL_MSG_BATCH_END, 0, func(*netlink.AttributeEncoder) {})
	if err := errors.Join(errs...); err != nil {
		return err
	}
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err = c.SendMessages(batch); err == nil {
		_, err = c.Receive()
	}
	return err
}

func (e nftEditor) encodeAccept(a *netlink.AttributeEncoder) {
	a.Bytes(unix.NFTA_RULE_USERDATA, userdata.AppendString(nil, userdata.TypeComment, comment))
	a.Nested(unix.NFTA_RULE_EXPRESSIONS, func(a *netlink.AttributeEncoder) error {
		for _, x := range accept {
			a.Do(unix.NLA_F_NESTED|unix.NFTA_LIST_ELEM, func() ([]byte, error) { return expr.Marshal(e.family, x) })
		}
		return nil
	})
}

func (e nftEditor) command(chain string) string {
	if e.family != unix.NFPROTO_INET && e.table == "filter" && chain == strings.ToUpper(chain) {
		return iptables(families[e.family] + "tables").command(chain)
	}
	return fmt.Sprintf("nft insert rule %s %s %s meta mark and %#x == %#[4]x accept", families[e.family], e.table, chain, Mark)
}
