package claimdata

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/volumemove"
)

// place takes NODE/VOLUME.
func place(text string) volumemove.Place {
	node, volume, _ := strings.Cut(text, "/")
	return volumemove.Place{Node: node, Volume: volume}
}

func hour(n int) time.Time { return time.Date(2026, 5, 1, n, 0, 0, 0, time.UTC) }

type dir volumemove.Directory

func unlabelled(at string) dir { return dir{Place: place(at)} }

func of(uid types.UID, at string, revision uint64) dir {
	return dir{Place: place(at), Claim: "shop/data", UIDs: []types.UID{uid}, Revision: revision}
}

func (d dir) moved(to string, at time.Time) dir {
	d.Left = &volumemove.Switch{To: place(to), Copied: true, Time: at}
	return d
}

func (d dir) replaced(by string) dir {
	d.Left = &volumemove.Switch{To: place(by), Time: hour(7)}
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

// The claim had a/1 at revision 100, and its backup is of hour 6. Node z does not respond.
func TestLocate(t *testing.T) {
	saved, unknown := of("u", "a/1", 10), time.Time{}
	original := saved.moved("b/2", hour(7))
	for name, c := range map[string]struct {
		dirs []dir
		want string // a place, candidates with question marks, or nothing for the backup
	}{
		"unchanged":              {[]dir{saved}, "a/1"},
		"deleted":                {nil, ""},
		"moved":                  {[]dir{original, of("u", "b/2", 110)}, "b/2"},
		"moved from a lost node": {[]dir{of("u", "b/2", 110)}, "b/2"},
		"no label yet":           {[]dir{original, unlabelled("b/2")}, "b/2"},
		"there and back":         {[]dir{original, of("u", "b/2", 110).moved("a/3", hour(8)), of("u", "a/3", 120)}, "a/3"},
		"back from a lost node":  {[]dir{original, of("u", "a/3", 120)}, "a/3"},
		"there and back by v0.8.0": {
			[]dir{unlabelled("a/1").moved("b/2", unknown), unlabelled("b/2").moved("a/3", unknown), unlabelled("a/3")}, "a/3",
		},
		"moved to a lost node":         {[]dir{original}, "a/1?"},
		"moved, erased and deleted":    {[]dir{original.erased()}, ""},
		"moved to a silent node":       {[]dir{saved.moved("z/2", hour(7)).erased()}, "z/2?"},
		"replicated":                   {[]dir{saved.moved("/2", hour(7))}, "/2? a/1?"},
		"an original after the backup": {[]dir{of("u", "c/0", 5).moved("a/1", hour(7))}, "c/0?"},
		"an original before it":        {[]dir{of("u", "c/0", 5).moved("a/1", hour(5))}, ""},
		"an old copy over SSH":         {[]dir{of("u", "c/1", 5)}, ""},
		"a rehearsal's copy":           {[]dir{saved, of("u", "c/1", 110)}, "a/1"},
		"older data was chosen":        {[]dir{saved.replaced("a/2"), of("u", "a/2", 110)}, "a/2"},
		"and then deleted":             {[]dir{saved.replaced("a/2")}, "a/1?"},
		"an abandoned volume":          {[]dir{of("u", "b/2", 110).replaced("b/3")}, ""},
		"a namesake":                   {[]dir{of("v", "a/2", 110)}, ""},
		"a restored claim":             {[]dir{of("v", "a/2", 110).restoredFrom("six")}, "a/2"},
		"restored from whatever":       {[]dir{of("v", "a/2", 110).restoredFrom("other")}, "a/2?"},
		"marks in a circle":            {[]dir{original, unlabelled("b/2").moved("a/1", unknown)}, "b/2? a/1?"},
	} {
		t.Run(name, func(t *testing.T) {
			e := Evidence{Unseen: func(node string) bool { return node == "z" || node == "" }}
			e.Backups = []volumebackup.Backup{{Namespace: "shop", Claim: "data", ClaimUID: "u", Snapshot: "six", Time: hour(6)}}
			for _, d := range c.dirs {
				e.Directories = append(e.Directories, volumemove.Directory(d))
			}
			claim := &metav1.ObjectMeta{Namespace: "shop", Name: "data", UID: "u"}
			for range 2 {
				l := e.Locate(Claim{Object: claim, Place: place("a/1"), Revision: 100, Bound: true})
				var got []string
				if l.Newest != nil {
					got = append(got, l.Newest.Node+"/"+l.Newest.Volume)
				}
				for _, d := range l.Candidates {
					got = append(got, d.Node+"/"+d.Volume+"?")
				}
				if strings.Join(got, " ") != c.want {
					t.Errorf("got %q, want %q", got, c.want)
				}
				slices.Reverse(e.Directories)
			}
		})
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
	for i, want := range []string{"last", "newer", ""} {
		if got := strings.Join(RetainedSince(b, volumes[i:]), " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
