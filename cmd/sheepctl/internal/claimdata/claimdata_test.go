package claimdata

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// place takes NODE/VOLUME.
func place(text string) volumemove.Place {
	node, volume, _ := strings.Cut(text, "/")
	return volumemove.Place{Node: node, Volume: volume}
}

func hour(n int) time.Time { return time.Date(2026, 5, 1, n, 0, 0, 0, time.UTC) }

type dir volumemove.Directory

func unlabelled(at string) dir { return dir{Place: place(at)} }

// of returns a directory as v0.9.0 labels it.
func of(uid types.UID, at string) dir {
	return dir{Place: place(at), Claim: "shop/data", UIDs: []types.UID{uid}}
}

// running is the end of a use that goes on.
const running = 20

func (d dir) used(from, to int) dir {
	d.Uses = append(slices.Clone(d.Uses), volumemove.Use{From: hour(from), To: hour(to), Open: to == running})
	d.InUse = to == running
	return d
}

func (d dir) after(previous string, until int) dir {
	d.Origin.After = append(slices.Clone(d.Origin.After), volumemove.Earlier{Place: place(previous), Until: hour(until)})
	return d
}

func (d dir) lost() dir {
	d.Origin.After[len(d.Origin.After)-1].Lost = true
	return d
}

func (d dir) moved(to string, at time.Time) dir {
	d.Left = &volumemove.Switch{To: place(to), Copied: true, Time: at}
	return d
}

func (d dir) replaced(by string) dir {
	d.Left = &volumemove.Switch{To: place(by), Time: hour(7)}
	return d
}

func (d dir) chosen(at int) dir {
	d.Chosen = hour(at)
	return d
}

func (d dir) erased() dir {
	d.Erased = true
	return d
}

func (d dir) restoredFrom(origin string) dir {
	d.RestoredFrom = origin
	return d
}

func (d dir) replicated(port uint16) dir {
	d.Replica = &volumemove.Replica{Node: "a", Peer: "b", Port: port, Size: 1 << 30}
	return d
}

func describe(l Location) string {
	var words []string
	if l.Newest != nil {
		words = append(words, l.Newest.Node+"/"+l.Newest.Volume)
	}
	for _, d := range l.Candidates {
		words = append(words, d.Node+"/"+d.Volume+"?")
	}
	for _, d := range l.Unused {
		words = append(words, "("+d.Node+"/"+d.Volume+")")
	}
	slices.Sort(words)
	return strings.Join(words, " ")
}

func savedClaim() Claim {
	return Claim{Object: &metav1.ObjectMeta{Namespace: "shop", Name: "data", UID: "u"}, Place: place("a/1"), Time: hour(6), Bound: true}
}

func evidenceOf(dirs ...dir) Evidence {
	e := Evidence{Unseen: func(node string) bool { return node == "z" || node == "" }}
	e.Backups = []volumebackup.Backup{{Namespace: "shop", Claim: "data", ClaimUID: "u", Snapshot: "six", Time: hour(6)}}
	for _, d := range dirs {
		e.Directories = append(e.Directories, volumemove.Directory(d))
	}
	return e
}

// The claim had a/1 in the backups of hour 6. Node z does not respond.
func TestLocate(t *testing.T) {
	own, unknown := of("u", "a/1"), time.Time{}
	saved := own.used(1, 7)
	original, target := saved.moved("b/2", hour(7)), of("u", "b/2").after("a/1", 7).used(7, 8)
	spare := of("u", "s/1")
	for name, c := range map[string]struct {
		dirs []dir
		want string // a place, candidates with question marks, unused copies in brackets; or nothing for the backup
	}{
		"unchanged":              {[]dir{saved}, "a/1"},
		"deleted":                {nil, ""},
		"moved":                  {[]dir{original, target}, "b/2"},
		"moved from a lost node": {[]dir{target}, "b/2"},
		"the same by v0.9.0":     {[]dir{of("u", "b/2")}, "b/2?"},
		"no label yet":           {[]dir{original, unlabelled("b/2")}, "b/2"},
		"there and back":         {[]dir{original, target.moved("a/3", hour(8)), of("u", "a/3")}, "a/3"},
		"back from a lost node":  {[]dir{original, of("u", "a/3").after("a/1", 7).after("b/2", 8)}, "a/3"},
		"there and back by v0.8.0": {
			[]dir{unlabelled("a/1").moved("b/2", unknown), unlabelled("b/2").moved("a/3", unknown), unlabelled("a/3")}, "a/3",
		},
		"moved to a lost node":              {[]dir{original}, "a/1?"},
		"moved, erased and deleted":         {[]dir{original.erased()}, ""},
		"moved to a silent node":            {[]dir{saved.moved("z/2", hour(7)).erased()}, "z/2?"},
		"replicated":                        {[]dir{saved.moved("/2", hour(7)), of("u", "/2").replicated(29000)}, "/2"},
		"replicated by v0.9.0":              {[]dir{saved.moved("/2", hour(7)), unlabelled("/2").replicated(0)}, "/2?"},
		"replicated on silent nodes":        {[]dir{saved.moved("/2", hour(7))}, "/2? a/1?"},
		"an original after the backup":      {[]dir{of("u", "c/0").moved("a/1", hour(7))}, "c/0?"},
		"an original before it":             {[]dir{of("u", "c/0").moved("a/1", hour(5))}, ""},
		"an old copy over SSH":              {[]dir{of("u", "c/1").used(1, 2)}, "(c/1)"},
		"a new copy over SSH":               {[]dir{saved, of("u", "c/1").after("a/1", 7)}, "c/1"},
		"older data was chosen":             {[]dir{saved.replaced("a/2"), of("u", "a/2")}, "a/2"},
		"and then deleted":                  {[]dir{saved.replaced("a/2")}, "a/1?"},
		"an abandoned volume":               {[]dir{of("u", "b/2").replaced("b/3")}, "(b/2)"},
		"a namesake":                        {[]dir{of("v", "a/2")}, "(a/2)"},
		"a later namesake":                  {[]dir{of("v", "a/2").used(8, 9)}, "a/2?"},
		"beside the deleted claim's volume": {[]dir{saved, of("v", "a/2").used(8, 9)}, "a/1? a/2?"},
		"an earlier namesake":               {[]dir{saved, of("v", "a/2").used(0, 1)}, "(a/2) a/1"},
		"a restored claim":                  {[]dir{of("v", "a/2").restoredFrom("six")}, "a/2"},
		"beside the retained volume":        {[]dir{saved, of("v", "a/2").restoredFrom("six").used(8, 9)}, "a/1? a/2?"},
		"restored from whatever":            {[]dir{of("v", "a/2").restoredFrom("other")}, "a/2?"},
		"marks in a circle":                 {[]dir{original, unlabelled("b/2").moved("a/1", unknown)}, "a/1? b/2?"},
		"two branches":                      {[]dir{original, target, of("u", "c/3").after("a/1", 9).used(9, 10)}, "a/1? b/2? c/3?"},
		"one of them was chosen":            {[]dir{original, target, of("u", "c/3").after("a/1", 9).chosen(9)}, "c/3"},

		"a fork before the backup":       {[]dir{saved, spare.used(3, 4)}, "(s/1) a/1"},
		"one that still runs":            {[]dir{own.used(1, running), spare.used(3, running)}, "a/1? s/1?"},
		"one that has outlived it":       {[]dir{saved, spare.used(3, running)}, "a/1? s/1?"},
		"one since the backup":           {[]dir{own.used(1, running), spare.used(8, 9)}, "a/1? s/1?"},
		"one by v0.9.0":                  {[]dir{own, spare}, "a/1? s/1?"},
		"one beside a lost node":         {[]dir{spare.used(8, 9)}, "s/1?"},
		"an heir before the backup":      {[]dir{spare.after("a/1", 3).used(3, 4)}, "(s/1)"},
		"an heir, while the node ran on": {[]dir{own.used(1, running), spare.after("a/1", 7).used(7, running)}, "a/1? s/1?"},
		"an heir":                        {[]dir{spare.after("a/1", 8).lost().used(8, 9)}, "s/1"},
		"and its lost node is back":      {[]dir{saved, spare.after("a/1", 8).lost().used(8, 9)}, "a/1? s/1?"},
		"but was declined":               {[]dir{saved, spare.after("a/1", 8).lost().chosen(9)}, "s/1"},
		"a fork during a pause":          {[]dir{saved.used(10, running), spare.used(8, 9)}, "a/1? s/1?"},
		"a fork that was declined":       {[]dir{saved.chosen(10), spare.used(8, 9)}, "(s/1) a/1"},
		"a fork that has gone on":        {[]dir{saved, spare.used(8, 9).moved("z/2", hour(9)).erased()}, "a/1? z/2?"},
	} {
		t.Run(name, func(t *testing.T) {
			e := evidenceOf(c.dirs...)
			for i := range 2 { // neither the order nor a revision decides
				for j := range e.Directories {
					e.Directories[j].Revision = uint64(i+j) << 40
				}
				slices.Reverse(e.Directories)
				if got := describe(e.Locate(savedClaim())); got != c.want {
					t.Errorf("got %q, want %q", got, c.want)
				}
			}
		})
	}
}

func TestBackupOfAForkIsADoubt(t *testing.T) {
	e := evidenceOf(of("u", "a/1").used(1, 7))
	e.Backups[0].Time = hour(9)
	if got := describe(e.Locate(savedClaim())); got != "a/1" {
		t.Errorf("with a backup of the idle volume, got %q", got)
	}
	e.Backups[0].Revision = 1 << 50
	if got := describe(e.Locate(savedClaim())); got != "a/1?" {
		t.Errorf("with a backup by another restore, got %q", got)
	}
}

func TestCopyThatRanOnMustKnowTheRestoreOfALaterBackup(t *testing.T) {
	e := evidenceOf(of("u", "a/1").used(1, running))
	e.Backups[0].Time, e.Backups[0].Revision = hour(9), 1<<50
	epoch := replica.HistoryOf(e.Backups[0].Revision)
	e.Directories[0].Epochs = []uint64{epoch + 1}
	if got := describe(e.Locate(savedClaim())); got != "a/1?" {
		t.Errorf("for a copy that was cut off from that restore, got %q", got)
	}
	e.Directories[0].Epochs = []uint64{epoch, epoch + 1}
	if got := describe(e.Locate(savedClaim())); got != "a/1" {
		t.Errorf("for a copy that has served after that restore, got %q", got)
	}
}

func TestBackupsOfCopiesThatAreOutOfSight(t *testing.T) {
	later := volumebackup.Backup{Namespace: "shop", Claim: "data", Snapshot: "nine", Time: hour(9), Revision: 1 << 50}
	for name, c := range map[string]struct {
		uid  types.UID
		want string
	}{
		"of this copy, by an earlier restore": {"u", "a/1"},
		"of a later claim":                    {"v", "a/1?"},
	} {
		e := evidenceOf(of("u", "a/1").used(1, running))
		e.Directories[0].Epochs = []uint64{replica.HistoryOf(later.Revision)}
		later.ClaimUID = c.uid
		e.Backups = slices.Insert(e.Backups, 0, later)
		l := e.Locate(savedClaim())
		if got := describe(l); got != c.want || !strings.Contains(l.Summary(nil), volumemove.CopyID("nine")) {
			t.Errorf("%s: got %q, want %q, and the backup in %s", name, got, c.want, l.Summary(nil))
		}
	}
}

func TestChoiceOffersTheDataOfALaterClaim(t *testing.T) {
	e := evidenceOf(of("u", "a/1").used(1, 7), of("u", "b/1").used(7, 8), of("v", "c/2").used(8, 9), of("t", "c/0").used(0, 1))
	claim := savedClaim()
	claim.Bound = false
	summary := e.Locate(claim).Summary(nil)
	if !strings.Contains(summary, place("c/2").ID()) || strings.Contains(summary, place("c/0").ID()) {
		t.Errorf("want the later claim's copy, and not the earlier claim's, in:\n%s", summary)
	}
}

func TestAdvice(t *testing.T) {
	e := evidenceOf(of("u", "s/1").used(8, 9))
	e.Unmounted = map[string]string{"b": "mount /dev/sdb on /data"}
	w := Waiting{Claim: "shop/data", On: place("a/1"), Measure: func(volumemove.Place) int64 { return 3 << 20 }}
	advice := e.Locate(savedClaim()).Choice(w).String()
	want := fmt.Sprintf(`it has several copies, or one that may be newer than its backup:
  ID     NODE      SIZE     LAST USE
  %s  s         3.0 MiB  2026-05-01 09:00:00 UTC
  %s  (backup)  0 B      2026-05-01 06:00:00 UTC
Node b lacks a disk: mount /dev/sdb on /data; then repeat the restore.
To take one, run `, place("s/1").ID(), volumemove.CopyID("six")) + "`sheepctl volume accept shop/data --copy ID`"
	if advice != want {
		t.Errorf("got\n%s\nwant\n%s", advice, want)
	}
}

func TestTableFits80Columns(t *testing.T) {
	long := strings.Repeat("n", 63)
	l := evidenceOf(of("u", long+"/1").used(8, 9), of("u", "/2").replicated(29000).used(8, running)).Locate(savedClaim())
	for line := range strings.Lines(l.Summary(func(volumemove.Place) int64 { return 1000 << 20 })) {
		if indented := "  " + strings.TrimSuffix(line, "\n"); len(indented) > 80 {
			t.Errorf("%d columns: %s", len(indented), indented)
		}
	}
}

func TestRetainedSince(t *testing.T) {
	b := volumebackup.Backup{Namespace: "shop", Claim: "data", ClaimUID: "u", Time: hour(6)}
	volumes := make([]corev1.PersistentVolume, 3)
	for i, name := range []string{"last", "newer", "older"} {
		v := &volumes[i]
		v.Name = name
		v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: "data", UID: "u"}
		v.Status.Phase = corev1.VolumeReleased
		if i > 0 {
			to := volumemove.Place{Volume: volumes[i-1].Name}
			volumemove.Switch{To: to, Copied: true, Time: hour(9 - 2*i), ReleasedAs: "nobody"}.Release(v)
		}
	}
	for i, want := range []string{"last newer", "newer", ""} {
		if got := strings.Join(RetainedSince(b, volumes[i:]), " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
