package nft

import (
	"bytes"
	"testing"

	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

func TestDirectionHasOneByte(t *testing.T) {
	for direction := range byte(2) {
		want, err := netlink.MarshalAttributes([]netlink.Attribute{{Type: unix.NFTA_CT_DIRECTION, Data: []byte{direction}}})
		if err != nil {
			t.Fatal(err)
		}
		b := &batch{}
		b.expression(&Chain{}, &expr.Ct{Key: expr.CtKeyPROTODST, Register: 8, Direction: uint32(direction)})
		if !bytes.HasSuffix(b.data, want) {
			t.Errorf("direction %d: % x does not end with % x", direction, b.data, want)
		}
	}
}
