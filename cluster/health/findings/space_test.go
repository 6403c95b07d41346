package findings

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// measuredShop is shop with a disk of 100 GiB on w1, and the database's claim of 10 GiB.
type measuredShop struct {
	*State
	disk  *wire.DiskUsage
	claim *wire.ClaimUsage
}

func newMeasuredShop(t *testing.T) measuredShop {
	s := shop(t)
	s.Claims = decode[corev1.PersistentVolumeClaim](t,
		`{metadata: {name: files, namespace: data}, spec: {volumeName: pv, storageClassName: fast, resources: {requests: {storage: 10Gi}}}}`)
	s.StorageClasses = decode[storagev1.StorageClass](t, `{metadata: {name: fast}, allowVolumeExpansion: true}`)
	usage := &wire.NodeUsage{Disks: []wire.DiskUsage{{Path: "/d"}}, Claims: []wire.ClaimUsage{{Namespace: "data", Name: "files"}}}
	usage.Disks[0].Bytes.Capacity = 100 << 30
	usage.Claims[0].Bytes.Capacity = 10 << 30
	s.Usage = map[string]Usage{"w1": {NodeUsage: usage}}
	return measuredShop{s, &usage.Disks[0], &usage.Claims[0]}
}

func TestSpace(t *testing.T) {
	const disk, claim = " node-disk node/w1", " claim-space pvc/data/files"
	fill := func(used, peak, growth int64) func(measuredShop) {
		return func(s measuredShop) {
			s.disk.Bytes = wire.Fill{Used: used << 30, Capacity: 100 << 30, Peak: peak << 30, Growth: growth << 30}
		}
	}
	kept := func(used, kept int64, lacksHeadroom bool) func(measuredShop) {
		return func(s measuredShop) {
			fill(used, used, 0)(s)
			s.disk.Bytes.Reclaimable, s.disk.LacksHeadroom = kept<<30, lacksHeadroom
			s.disk.KeptVolumes = []wire.KeptVolume{{Name: "pvc-1", Claim: "shop/old", Bytes: kept << 30}}
		}
	}
	for name, c := range map[string]struct {
		spoil      func(measuredShop)
		want, says string
	}{
		"a kept volume is free space": {kept(92, 40, false), "", ""},
		"it takes the headroom":       {kept(97, 40, true), "warning" + disk, "the kept volume pvc-1 of the deleted claim shop/old has 40 GiB"},
		"it is not enough":            {kept(98, 2, true), "failed" + disk, "`sheepctl delete pv pvc-1`"},
		"writes fail beside it":       {kept(100, 40, true), "failed" + disk, "shop/old"},
		"a claim can grow into it": {func(s measuredShop) {
			kept(98, 40, false)(s)
			s.claim.Disk, s.claim.Bytes.Used = "/d", 10<<30
		}, "failed" + claim, `{"storage":"15Gi"}`},
		"84%":          {fill(84, 84, 0), "", ""},
		"85%":          {fill(85, 0, 0), "warning" + disk, "is 85% full (85 GiB of 100 GiB)"},
		"back to 84%":  {fill(84, 85, 0), "warning" + disk, ""},
		"back to 80%":  {fill(80, 99, 0), "", ""},
		"97%":          {fill(97, 0, 0), "failed" + disk, ""},
		"fast growth":  {fill(60, 0, 10), "warning" + disk, "is full in 4h"},
		"slow growth":  {fill(60, 0, 1), "", ""},
		"inodes":       {func(s measuredShop) { s.disk.Inodes = wire.Fill{Used: 9, Capacity: 10} }, "warning" + disk, "inodes"},
		"a full claim": {func(s measuredShop) { s.claim.Bytes.Used = 10 << 30 }, "failed" + claim, `{"storage":"15Gi"}`},
		"contents": {func(s measuredShop) {
			fill(90, 0, 0)(s)
			s.disk.Contents = &wire.DiskContents{Claims: 40 << 30, Images: 20 << 30, Logs: 512 << 20}
		}, "warning" + disk, "claims 40 GiB, images 20 GiB, logs 512 MiB, other files 30 GiB"},
		"a full local claim": {func(s measuredShop) {
			fill(50, 0, 0)(s)
			s.claim.Disk, s.claim.Bytes.Used = "/d", 10<<30
		}, "failed" + claim, `sheepctl patch pvc files -n data -p '{"spec":{"resources":{"requests":{"storage":"15Gi"}}}}'`},
		"a full local claim on a small disk": {func(s measuredShop) {
			s.disk.Bytes = wire.Fill{Used: 12 << 30, Capacity: 16 << 30}
			s.claim.Disk, s.claim.Bytes.Used = "/d", 10<<30
		}, "failed" + claim, `{"storage":"12Gi"}`},
		"a full local claim on a full disk": {func(s measuredShop) {
			fill(99, 0, 0)(s)
			s.claim.Disk, s.claim.Bytes.Used = "/d", 10<<30
		}, "failed" + claim + ", failed" + disk, "cannot hold a larger claim"},
		"a hung claim": {func(s measuredShop) { s.claim.Error = "hung" }, "unknown" + claim, ""},
		"a raw device": {func(s measuredShop) { s.claim.Bytes = wire.Fill{} }, "", ""},
		"an old agent": {func(s measuredShop) { s.Usage["w1"] = Usage{Err: ErrOlder} }, "", ""},
		"no response":  {func(s measuredShop) { s.Usage["w1"] = Usage{Err: errors.New("no")} }, "unknown" + claim + ", unknown" + disk, ""},
		"another node's claim": {func(s measuredShop) {
			s.claim.Bytes.Used = 10 << 30
			s.Usage = map[string]Usage{"w0": s.Usage["w1"]}
		}, "", ""},
		"a claim fills the disk": {func(s measuredShop) {
			fill(93, 0, 0)(s)
			s.claim.Disk, s.claim.Unlimited, s.claim.Bytes.Used = "/d", true, 80<<30
		}, "warning" + disk + " [" + claim[1:] + "]", "claim data/files has 80 GiB"},
	} {
		s := newMeasuredShop(t)
		c.spoil(s)
		r := Judge(s.State)
		if got := outline(r); got != c.want || !strings.Contains(fmt.Sprint(r.Findings), c.says) {
			t.Errorf("%s: want %q with %q, got %q: %+v", name, c.want, c.says, got, r.Findings)
		}
		if (r.Nodes[1].Status != OK) != strings.Contains(c.want, disk) {
			t.Errorf("%s: the node is %s", name, r.Nodes[1].Status)
		}
	}
}

func TestUsageIsShownOnlyIfCurrentAndAllowed(t *testing.T) {
	s := newMeasuredShop(t)
	r := Judge(s.State)
	if r.Nodes[1].Usage == nil || r.Nodes[1].Usage.Claims != nil || r.Claims[0].Bytes == nil || r.Claims[0].Node != "w1" {
		t.Errorf("got %+v and %+v", r.Nodes, r.Claims)
	}
	own := r.For("", func(_, namespace string) bool { return namespace == "shop" }, false)
	if own.Nodes != nil || own.Claims != nil {
		t.Errorf("another tenant gets %+v and %+v", own.Nodes, own.Claims)
	}
	s.lose(1)
	if r = Judge(s.State); r.Nodes[1].Usage != nil || r.Claims[0].Bytes != nil {
		t.Errorf("a lost node has %+v and %+v", r.Nodes, r.Claims)
	}
}
