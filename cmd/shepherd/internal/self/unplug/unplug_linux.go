// Package unplug drops all traffic of a machine for a time, as a pulled cable does.
//
// Each interface gets an nftables chain at its ingress and egress hooks. These see every frame:
// forwarded packets, ARP, and what packet sockets send. The chains drop while a set has an element,
// and the kernel expires that element, so no process has to survive for the traffic to return.
package unplug

import (
	"errors"
	"fmt"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

const (
	tableName = "shepherd-unplug"
	setName   = "unplugged"
)

// Check returns why Start would fail. It drops nothing, and leaves nothing behind.
func Check(interfaces []string) error {
	c := &nftables.Conn{}
	table := &nftables.Table{Name: tableName + "-check", Family: nftables.TableFamilyNetdev}
	if err := add(c, table, interfaces, nil); err != nil {
		return err
	}
	c.DelTable(table)
	return explain(c.Flush())
}

// Start drops the traffic of the interfaces, from one instant on and for that long.
func Start(interfaces []string, d time.Duration) error {
	c := &nftables.Conn{}
	table := newTable()
	c.DelTable(c.AddTable(table)) // an earlier one, whose process died
	// The kernel counts in milliseconds, and zero would mean no timeout.
	if err := add(c, table, interfaces, []nftables.SetElement{{Key: make([]byte, 4), Timeout: max(d, time.Millisecond)}}); err != nil {
		return err
	}
	return explain(c.Flush())
}

// CleanUp removes the rules if they have expired. Those of a later Start stay.
func CleanUp() error {
	c := &nftables.Conn{}
	table := newTable()
	elements, err := c.GetSetElements(&nftables.Set{Table: table, Name: setName, KeyType: nftables.TypeMark})
	if err != nil {
		return fmt.Errorf("read the nftables table %s: %w", tableName, err)
	}
	if len(elements) > 0 {
		return nil
	}
	c.DelTable(table)
	return explain(c.Flush())
}

func newTable() *nftables.Table {
	return &nftables.Table{Name: tableName, Family: nftables.TableFamilyNetdev}
}

func add(c *nftables.Conn, table *nftables.Table, interfaces []string, elements []nftables.SetElement) error {
	if len(interfaces) == 0 {
		return errors.New("it has no network interface to unplug")
	}
	c.AddTable(table)
	set := &nftables.Set{Table: table, Name: setName, KeyType: nftables.TypeMark, HasTimeout: true}
	if err := c.AddSet(set, elements); err != nil {
		return err
	}
	for _, name := range interfaces {
		for direction, hook := range map[string]*nftables.ChainHook{"in": nftables.ChainHookIngress, "out": nftables.ChainHookEgress} {
			chain := c.AddChain(&nftables.Chain{Table: table, Name: direction + "-" + name, Device: name,
				Type: nftables.ChainTypeFilter, Hooknum: hook, Priority: nftables.ChainPriorityFirst})
			c.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{ // meta mark & 0 @unplugged drop
				&expr.Meta{Key: expr.MetaKeyMARK, Register: 1},
				&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 4, Mask: make([]byte, 4), Xor: make([]byte, 4)},
				&expr.Lookup{SourceRegister: 1, SetName: set.Name, SetID: set.ID},
				&expr.Verdict{Kind: expr.VerdictDrop},
			}})
		}
	}
	return nil
}

func explain(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.EPERM):
		return fmt.Errorf("it may not change nftables (%w): run it as root, or with CAP_NET_ADMIN", unix.EPERM)
	case errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.EAFNOSUPPORT):
		return errors.New("its kernel has no nftables egress hook: use Linux 5.16 or newer with CONFIG_NF_TABLES_NETDEV and CONFIG_NETFILTER_EGRESS, or --kill-command")
	}
	return fmt.Errorf("change nftables: %w", err)
}
