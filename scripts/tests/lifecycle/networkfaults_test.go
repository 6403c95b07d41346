package lifecycle

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/shepherd-project/shepherd/scripts/internal/checktest"
)

// TestFaultsOfTheLAN causes faults that no object shows: a device that is given the VIP, and a switch port with a
// wrong MTU. Each must be one finding.
//
//gate:release outages
func TestFaultsOfTheLAN(t *testing.T) {
	o := newOutages(t)
	printer := o.boot("printer", 77)
	var mac string
	vip := &netlink.Addr{IPNet: netlink.NewIPNet(net.ParseIP(clusterVIP))}
	o.runRow("a device with the VIP", func() {
		printer.editLink(func(links *netlink.Handle, eth netlink.Link) {
			mac = eth.Attrs().HardwareAddr.String()
			must(t, links.AddrAdd(eth, vip))
		})
		o.want = wanted{pattern: "another device .*" + mac}
		o.awaitOneFailure(mac)
		o.poll("the time counts as down", func() error {
			report, err := o.history()
			if len(report.Sites) != 1 || report.Sites[0].DownSeconds == 0 {
				return errors.Join(err, errors.New(o.timeline()))
			}
			return nil
		})
		printer.editLink(func(links *netlink.Handle, eth netlink.Link) { must(t, links.AddrDel(eth, vip)) })
	})

	// With two nodes, nothing would show whose port it is.
	o.laptop.ok("sheepctl cluster up --servers office --workers north,south," + o.addHost("east", 9).Name)
	o.runRow("a wrong MTU", func() {
		o.want = wanted{pattern: "node/south .*large packets", mayPass: true}
		must(t, o.hosts["south"].SetPortMTU(1300))
		o.awaitOneFailure("MTU of the switch port")
		o.poll("the history has it", func() error {
			incidents, err := o.troubles()
			if len(incidents) != 1 || incidents[0].Cause.Check != "pod-network" {
				return errors.Join(err, errors.New(o.timeline()))
			}
			return nil
		})
		must(t, o.hosts["south"].SetPortMTU(1500))
	})
}

// awaitOneFailure wants that doctor reports one failure with its symptoms, and has a text in its remedy.
func (o *outages) awaitOneFailure(remedy string) {
	o.poll("doctor has one failure", func() error {
		problems, err := o.problems()
		failures := slices.DeleteFunc(slices.Clone(problems), func(f checktest.Finding) bool {
			return f.Status == "warning" || f.CausedBy != ""
		})
		if len(failures) != 1 {
			return errors.Join(err, errors.New(describeRows(problems)))
		}
		if f := failures[0]; !matches(o.want.pattern, f.Subject+" "+f.Message) || !strings.Contains(f.Remedy, remedy) {
			return fmt.Errorf("want /%s/ and %q%s", o.want.pattern, remedy, describeRows(problems))
		}
		return nil
	})
}
