package diskspace

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

var seeds = flag.Int("seeds", 10_000, "how many generated disks the property tests check")

const (
	mib, gib = 1 << 20, 1 << 30
	// runaway is 100 MiB a second.
	runaway = 100 * mib * 3600
	week    = 7 * 24 * time.Hour
)

func size(n int64) tree.Usage { return tree.Usage{Bytes: n} }

func volume(name string, bytes int64, age, usedFor time.Duration) Kept {
	return Kept{Kind: Volume, Name: name, Size: size(bytes), Age: age, UsedFor: usedFor}
}

// writer is a claim that has taken all that it has during the shortage.
func writer(allowed, used, rate int64) User {
	return User{ID: "writer", Name: "claim writer", IsClaim: true, Allowed: allowed, Used: size(used), Taken: size(used), Rate: size(rate)}
}

func held(u User, free int64) User {
	u.Hold = &Hold{Scarce: Bytes, Free: free, Rate: u.Rate.Bytes, WasBeyond: u.IsBeyond()}
	u.Taken, u.Earlier, u.Rate = tree.Usage{}, tree.Usage{}, tree.Usage{}
	return u
}

func summary(p Plan) string {
	var words []string
	for _, k := range p.Erase {
		words = append(words, "erase "+k.Name)
	}
	for _, s := range p.Stop {
		words = append(words, "stop "+s.User.ID)
	}
	for _, id := range p.Resume {
		words = append(words, "resume "+id)
	}
	if p.Refusal != nil {
		words = append(words, p.Refusal.Error())
	}
	if p.Closed != "" {
		words = append(words, "close")
	}
	return strings.Join(words, ", ")
}

// The disk has 16 GiB. Its headroom is 2,457 MiB, its reserve 819 MiB, and its floor 256 MiB. It has been short for a week.
func TestDecide(t *testing.T) {
	tiny, mistake := volume("tiny", 4096, 2*time.Hour, 0), volume("mistake", 6*gib, 2*time.Hour, week)
	justDeleted := volume("deleted", 6*gib, time.Minute, week)
	pulled := Kept{Kind: PulledImage, Name: "pulled", Size: size(300 * mib), Age: time.Hour}
	logs := Kept{Kind: Logs, Name: "logs", Size: size(300 * mib)}
	imported := Kept{Kind: ImportedImage, Name: "import", Size: size(3 * gib), Age: week}
	newImport := Kept{Kind: ImportedImage, Name: "import", Size: size(3 * gib), Age: time.Minute}
	small := Kept{Kind: ImportedImage, Name: "small", Size: size(20 * mib), Age: 2 * week}
	idle := User{ID: "idle", Name: "pod idle", Used: size(2 * gib)}
	old := User{ID: "old", IsClaim: true, Allowed: gib, Used: size(8 * gib), Taken: size(mib), Rate: size(gib)}
	slow := writer(gib, 5*gib, gib)
	slow.Earlier = size(5*gib - 10*mib)
	passing := writer(5*gib+200*mib, 5*gib, runaway) // it was measured at 800 MiB
	passing.Unmeasured = 500 * mib
	beside := User{ID: "beside", IsClaim: true, Allowed: gib + 150*mib, Used: size(gib), Rate: size(runaway / 4)}
	beside.Age, beside.Unmeasured = 2*time.Second, 250*mib
	twoWriters := []User{writer(5*gib, gib, runaway), beside}
	beforeBurst := func(id string, left, rate int64) User {
		return User{ID: id, IsClaim: true, Allowed: gib + left, Used: size(gib), Rate: size(rate), Age: 20 * time.Second, Unmeasured: 2 * gib}
	}
	oneBursts := []User{beforeBurst("a", 600*mib, 3600*mib), beforeBurst("b", 1600*mib, 3*3600*mib)}
	pull := func(bytes int64) *Request { return &Request{Purpose: Image, Size: size(bytes)} }

	for name, c := range map[string]struct {
		free, others int64
		kept         []Kept
		users        []User
		request      *Request
		want         string
	}{
		"room":                               {free: 3 * gib, kept: []Kept{tiny, mistake, pulled, logs}},
		"headroom spares what is not needed": {free: gib, kept: []Kept{tiny, mistake, logs}, want: "erase mistake"},
		"headroom in order":                  {free: 2000 * mib, kept: []Kept{mistake, logs, pulled}, want: "erase pulled, erase logs"},
		"a short use goes first":             {free: gib, kept: []Kept{mistake, volume("test", 2*gib, 0, time.Hour)}, want: "erase test"},
		"then the oldest":                    {free: gib, kept: []Kept{mistake, volume("older", 2*gib, week, week)}, want: "erase older"},
		"headroom waits an hour":             {free: gib, kept: []Kept{justDeleted}},
		"headroom erases no import":          {free: gib, kept: []Kept{imported}},
		"too little for the headroom":        {free: gib, kept: []Kept{volume("small", gib, week, week)}},
		"a few blocks are missing":           {free: 16*gib/20*3 - 1, kept: []Kept{tiny}},
		"a full disk does not wait":          {free: 0, kept: []Kept{tiny, justDeleted}, want: "erase deleted"},

		"a request does not wait":     {free: gib, kept: []Kept{tiny, justDeleted}, request: pull(2 * gib), want: "erase deleted"},
		"a request takes an import":   {free: gib, kept: []Kept{mistake, imported}, request: pull(2 * gib), want: "erase import"},
		"but no import of its series": {free: gib, kept: []Kept{mistake, newImport}, request: pull(2 * gib), want: "erase mistake"},
		"small imports are spared":    {free: gib, kept: []Kept{small, imported}, request: pull(2 * gib), want: "erase import"},
		"but not one with the same layers": {free: gib, kept: []Kept{small, {Kind: ImportedImage, Name: "alias", Size: size(3 * gib), Age: week, After: []string{"small"}}},
			request: pull(2 * gib), want: "erase small, erase alias"},
		"a probe erases nothing": {free: gib, kept: []Kept{mistake}, request: &Request{Purpose: Image, Size: size(2 * gib), IsProbe: true}},
		"nor does work that cannot end": {free: 0, kept: []Kept{mistake}, request: &Request{Purpose: Image, Rest: 6 * gib},
			want: "the disk has 0 B free, which is 6.8 GiB too little; deleted volumes, deleted pods' logs and unused images have only 6.0 GiB"},
		"unchecked work spares volumes": {free: gib, kept: []Kept{justDeleted}, request: &Request{Size: size(2 * gib), IsOpenEnded: true},
			want: "the disk has 1.0 GiB free, which is 1.0 GiB too little; kept data has 6.0 GiB, but is not erased for this now"},
		"a backup waits an hour": {free: gib, kept: []Kept{justDeleted}, request: &Request{Size: size(2 * gib), IsUnattended: true},
			want: "the disk has 1.0 GiB free, which is 1.0 GiB too little; kept data has 6.0 GiB, but is not erased for this now"},
		"but no longer": {free: gib, kept: []Kept{mistake}, request: &Request{Size: size(2 * gib), IsUnattended: true}, want: "erase mistake"},
		"a request that cannot fit": {free: gib, kept: []Kept{mistake}, users: []User{idle}, request: pull(9 * gib), want: "the disk has 1.0 GiB free, " +
			"which is 8.8 GiB too little; deleted volumes, deleted pods' logs and unused images have only 6.0 GiB; pod idle has 2.0 GiB"},

		"a runaway above the reserve":           {free: gib, kept: []Kept{tiny, mistake}, users: []User{writer(gib, 5*gib, runaway)}},
		"a runaway below it":                    {free: 800 * mib, kept: []Kept{tiny, mistake}, users: []User{idle, writer(gib, 5*gib, runaway)}, want: "stop writer"},
		"a stopped runaway":                     {free: 800 * mib, kept: []Kept{tiny, mistake}, users: []User{idle, held(writer(gib, 5*gib, runaway), 800*mib)}},
		"50 GiB at the reserve":                 {free: 800 * mib, kept: []Kept{mistake}, users: []User{idle, writer(50*gib, 5*gib, runaway)}},
		"50 GiB at the floor":                   {free: 250 * mib, kept: []Kept{mistake}, users: []User{idle, writer(50*gib, 5*gib, runaway)}, want: "stop writer"},
		"a fast write within a size":            {free: 800 * mib, kept: []Kept{volume("kept", 6*gib, 2*time.Hour, week)}, users: []User{writer(5*gib, gib, runaway)}, want: "erase kept"},
		"a runaway has passed its size unseen":  {free: 300 * mib, kept: []Kept{mistake}, users: []User{passing}},
		"a second writer, with slow walks":      {free: 800 * mib, kept: []Kept{mistake}, users: twoWriters, want: "erase mistake"},
		"one of two writers fills it unseen":    {kept: []Kept{mistake}, users: oneBursts},
		"deleted for a fast write":              {free: 250 * mib, kept: []Kept{justDeleted}, users: []User{writer(50*gib, gib, runaway)}, want: "erase deleted"},
		"a slow database has outgrown its size": {free: 800 * mib, kept: []Kept{justDeleted}, users: []User{writer(gib, 5*gib, gib)}, want: "erase deleted"},
		"it was stopped before":                 {free: 800 * mib, kept: []Kept{justDeleted}, users: []User{held(writer(gib, 5*gib, gib), 800*mib)}, want: "erase deleted"},
		"a mistake beside a stopped runaway":    {free: 800 * mib, kept: []Kept{justDeleted}, users: []User{held(writer(gib, 5*gib, runaway), 800*mib)}},
		"the disk has gained room":              {free: 1700 * mib, users: []User{held(writer(gib, 5*gib, runaway), 800*mib)}, want: "resume writer"},

		"an old claim beside other files":              {free: 100 * mib, others: runaway, users: []User{old}},
		"and after them":                               {free: 100 * mib, users: []User{old}},
		"slow growth at the reserve":                   {free: 800 * mib, users: []User{slow}},
		"slow growth at the floor":                     {free: 250 * mib, users: []User{slow}, want: "stop writer"},
		"a bystander ends the shortage":                {free: 800 * mib, users: []User{idle}, want: "stop idle"},
		"but not beside a foreign writer":              {free: 800 * mib, others: runaway, users: []User{idle}},
		"nor beside a claim that would take its space": {free: 250 * mib, users: []User{idle, {IsClaim: true, Allowed: 50 * gib, Used: size(12 * gib)}}, want: "close"},
		"a small bystander":                            {free: 800 * mib, users: []User{{ID: "small", Used: size(300 * mib)}}, want: "close"},
		"an import saves a bystander":                  {free: 800 * mib, kept: []Kept{newImport}, users: []User{idle}, want: "erase import"},
	} {
		d := Disk{Space: Space{size(16 * gib), size(c.free)}, IsSettled: true, ShortFor: week, TightFor: week, Kept: c.kept, Users: c.users, Loss: size(c.others)}
		for _, u := range c.users {
			d.Loss = d.Loss.Add(u.Rate)
		}
		d.MeasuredLoss = d.Loss
		if got := summary(Decide(d, c.request)); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestLevels(t *testing.T) {
	for _, c := range []struct {
		total     int64
		hasServer bool
		want      string // in MiB
	}{
		{gib, false, "153 102 51 51 20"},
		{16 * gib, false, "2457 1638 819 819 256"},
		{16 * gib, true, "2457 1638 819 819 640"},
		{4000 * gib, false, "19073 206848 204800 1024 256"},
	} {
		l := (&Disk{Space: Space{Total: size(c.total)}, HasServer: c.hasServer}).Levels(Bytes)
		if got := fmt.Sprint(l.Headroom/mib, l.Copies/mib, l.Reserve/mib, l.Low/mib, l.Floor/mib); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

// between is uniform in the logarithm, so that each order of magnitude is as likely.
func between(r *rand.Rand, least, most int64) int64 {
	return int64(float64(least) * math.Pow(float64(most)/float64(least), r.Float64()))
}

// generate returns a disk of 1 GiB to 4 TB, with any mix of kept data, writers and held claims.
func generate(r *rand.Rand) Disk {
	total := between(r, gib, 4e12)
	d := Disk{Space: Space{size(total), size(between(r, total/2000, total/2))}, IsSettled: true, HasServer: r.IntN(4) == 0}
	d.ShortFor = time.Duration(between(r, int64(time.Second), int64(week)))
	d.TightFor = d.ShortFor
	duration := func() time.Duration { return time.Duration(between(r, int64(time.Minute), int64(week))) }
	for i := range r.IntN(7) {
		kind := []Kind{PulledImage, ImportedImage, Volume, Volume}[r.IntN(4)]
		d.Kept = append(d.Kept, Kept{Kind: kind, Name: fmt.Sprint("kept-", i), Size: size(between(r, 4096, total/3)), Age: duration(), UsedFor: duration()})
	}
	if r.IntN(2) == 0 {
		d.Kept = append(d.Kept, Kept{Kind: Logs, Name: "logs", Size: size(between(r, 4096, 512*mib))})
	}
	for i := range r.IntN(5) {
		u := User{ID: fmt.Sprint("user-", i), IsClaim: r.IntN(2) == 0, Used: size(between(r, total/1000, total/2)), Allowed: between(r, total/1000, 3*total)}
		if r.IntN(2) == 0 {
			u.Taken, u.Rate = size(r.Int64N(u.Used.Bytes)), size(between(r, mib, 10*runaway))
			u.Imminent = size(u.Rate.Bytes / 12_000)
			if r.IntN(4) == 0 {
				u.Earlier = size(r.Int64N(u.Taken.Bytes + 1))
			}
		}
		if u.IsClaim && r.IntN(10) == 0 {
			u = held(u, d.Free.Bytes)
		}
		d.Users, d.Loss = append(d.Users, u), d.Loss.Add(u.Rate)
	}
	if r.IntN(4) == 0 { // other files
		d.Loss.Bytes += between(r, mib, runaway)
	}
	d.MeasuredLoss = d.Loss
	return d
}

// forDisks also requires that each of the outcomes is common, so that no property holds for lack of cases.
func forDisks(t *testing.T, outcomes []string, check func(r *rand.Rand, d Disk, seen func(string)) error) {
	counts := map[string]int{}
	for seed := range *seeds {
		r := rand.New(rand.NewPCG(uint64(seed), 0))
		d := generate(r)
		if err := check(r, d, func(outcome string) { counts[outcome]++ }); err != nil {
			t.Fatalf("seed %d: %v\n%+v", seed, err, d)
		}
	}
	for _, outcome := range outcomes {
		if counts[outcome] < *seeds/1000 {
			t.Errorf("%q is too rare: %v", outcome, counts)
		}
	}
}

func isPrecious(k Kept) bool { return k.Kind != PulledImage }

func TestNothingIsRefusedWhileKeptDataCouldMakeRoom(t *testing.T) {
	forDisks(t, []string{"fits", "erases", "refuses"}, func(r *rand.Rand, d Disk, seen func(string)) error {
		request := Request{Purpose: Purpose(r.IntN(3)), Size: size(between(r, mib, d.Total.Bytes))}
		p := Decide(d, &request)
		missing := request.Size.Bytes - d.Spare(request.Purpose).Bytes
		var kept int64
		for _, k := range d.Kept {
			if k.Kind != ImportedImage || k.Age >= time.Hour {
				kept += k.Size.Bytes
			}
		}
		gain := Sum(p.Erase).Bytes
		isSurplus := func(k Kept) bool { return k.Kind != Logs && gain-k.Size.Bytes >= missing }
		isRight := false
		switch {
		case missing <= 0:
			seen("fits")
			isRight = p.Refusal == nil && !p.Wait && len(p.Erase) == 0
		case missing <= kept:
			seen("erases")
			isRight = p.Refusal == nil && gain >= missing && !slices.ContainsFunc(p.Erase, isSurplus)
		default:
			seen("refuses")
			isRight = p.Refusal != nil && len(p.Erase) == 0
		}
		if !isRight || len(p.Stop) > 0 {
			return fmt.Errorf("%+v lacks %d, and %d are kept, but gets %q", request, missing, kept, summary(p))
		}
		return nil
	})
}

// Work that asks in steps costs no data that one request for all of it would spare.
func TestStepsEraseNoMoreThanTheWhole(t *testing.T) {
	forDisks(t, []string{"erases", "cannot end"}, func(r *rand.Rand, d Disk, seen func(string)) error {
		step := Request{Purpose: Image, Size: size(max(d.Spare(Image).Bytes, 0) + 16*mib), Rest: between(r, mib, d.Total.Bytes)}
		p, whole := Decide(d, &step), Decide(d, &Request{Purpose: Image, Size: size(step.Size.Bytes + step.Rest)})
		if whole.Refusal != nil {
			seen("cannot end")
		} else if seen("erases"); p.Refusal != nil {
			return fmt.Errorf("%+v gets %q, but the whole fits", step, summary(p))
		}
		for _, k := range p.Erase {
			if isPrecious(k) && !slices.ContainsFunc(whole.Erase, func(other Kept) bool { return other.Name == k.Name }) {
				return fmt.Errorf("%+v gets %q, but the whole gets %q", step, summary(p), summary(whole))
			}
		}
		return nil
	})
}

func TestImagePolicyHoldsForHeadroom(t *testing.T) {
	kept := []Kept{{Kind: PulledImage, Name: "pulled", Size: size(300 * mib), Age: time.Minute}, volume("old", 300*mib, week, week)}
	for policy, want := range map[ImagePolicy]string{
		{}: "erase pulled, erase old", {High: 100}: "", {High: 95, Low: 90}: "", {MinAge: time.Hour}: "", {High: 80, Low: 70}: "erase pulled",
	} {
		d := Disk{Space: Space{size(16 * gib), size(2000 * mib)}, IsSettled: true, TightFor: week, Kept: kept, Images: policy}
		if got := summary(Decide(d, nil)); got != want {
			t.Errorf("%+v: got %q, want %q", policy, got, want)
		}
	}
}

func TestNothingIsErasedUnlessThatHelps(t *testing.T) {
	forDisks(t, []string{"an hour", "within sizes", "deleted for it"}, func(_ *rand.Rand, d Disk, seen func(string)) error {
		p, l := Decide(d, nil), d.Levels(Bytes)
		if !slices.ContainsFunc(p.Erase, isPrecious) {
			return nil
		}
		var imminent, wanted, rates int64 // wanted is what the users take in an hour, or up to their sizes
		hasHold := false
		for _, u := range d.Users {
			imminent += u.Imminent.Bytes
			hasHold = hasHold || u.Hold != nil
			if u.IsBeyond() {
				wanted += u.Rate.Bytes
			} else {
				wanted += min(u.Rate.Bytes, u.Allowed-u.Used.Bytes)
			}
			rates += u.Rate.Bytes
		}
		gain := Sum(p.Erase).Bytes
		after := d.Free.Bytes + gain
		isEarlier := func(k Kept) bool { return isPrecious(k) && (k.Kind != Volume || k.Age >= min(d.ShortFor, time.Hour)) }
		switch {
		case d.Free.Bytes-slowActions*imminent >= max(l.Headroom, l.Reserve) && !hasHold:
			return fmt.Errorf("%q on a disk with room", summary(p))
		case gain < l.Notable():
			return fmt.Errorf("%q gains next to nothing", summary(p))
		case after >= l.Floor+d.Loss.Bytes:
			seen("an hour")
		case after >= wanted && d.Loss.Bytes-rates < rates/minorShare:
			seen("within sizes")
		case !slices.ContainsFunc(p.Erase, isEarlier) && gain >= l.Low:
			seen("deleted for it")
		default:
			return fmt.Errorf("%q only feeds a runaway", summary(p))
		}
		return nil
	})
}

func TestBystanderIsNeverHurtBeforeTheCause(t *testing.T) {
	forDisks(t, []string{"cause", "bystander"}, func(_ *rand.Rand, d Disk, seen func(string)) error {
		p, l := Decide(d, nil), d.Levels(Bytes)
		var imminent, fastest, today int64
		for _, u := range d.Users {
			today += u.Taken.Bytes - u.Earlier.Bytes
			imminent += u.Imminent.Bytes
			fastest = max(fastest, u.Rate.Bytes)
		}
		for _, s := range p.Stop {
			u, left := s.User, d.Free.Bytes-imminent
			isCause := u.Taken.Bytes > 0 && u.Rate.Bytes >= fastest/minorShare
			if isCause && (left < l.Floor || (u.IsBeyond() && left < l.Reserve && today >= left)) {
				seen("cause")
				continue
			}
			seen("bystander")
			hasCause := slices.ContainsFunc(d.Users, func(u User) bool {
				return u.Hold != nil || (u.Rate.Bytes >= d.Loss.Bytes/2 && u.Taken.Bytes >= l.Notable())
			})
			endsShortage := d.Free.Bytes < l.Reserve && d.Free.Bytes+u.Used.Bytes >= l.Reserve
			if u.IsClaim || hasCause || !endsShortage || len(p.Stop) > 1 || len(p.Erase) > 0 {
				return fmt.Errorf("%q hurts the bystander %s", summary(p), u.ID)
			}
		}
		return nil
	})
}

// The rules for inodes are those for bytes, except that nobody has a size in inodes.
func TestInodes(t *testing.T) {
	files := func(n int64) tree.Usage { return tree.Usage{Files: n} }
	d := Disk{Space: Space{tree.Usage{Bytes: 16 * gib, Files: 1e6}, tree.Usage{Bytes: 8 * gib, Files: 5000}}, IsSettled: true}
	d.Kept = []Kept{{Kind: Volume, Name: "large", Size: tree.Usage{Bytes: gib, Files: 3}, Age: week}, {Kind: Volume, Name: "many", Size: files(300_000)}}
	if got := summary(Decide(d, nil)); got != "erase many" {
		t.Errorf("without a writer: %q", got)
	}
	d.Users = []User{{ID: "writer", IsClaim: true, Allowed: gib, Used: files(600_000), Taken: files(140_000), Rate: files(1e7)}}
	if p := Decide(d, nil); summary(p) != "stop writer" || p.Stop[0].Scarce != Inodes {
		t.Errorf("with a writer: %+v", p)
	}
}

func BenchmarkDecide(b *testing.B) {
	for _, n := range []int{10, 1000} {
		d := Disk{Space: Space{size(4e12), size(gib)}, IsSettled: true}
		for i := range n {
			d.Kept = append(d.Kept, volume(fmt.Sprint(i), 40*gib/int64(n), time.Duration(i)*time.Hour, week))
			d.Users = append(d.Users, User{ID: fmt.Sprint(i), Used: size(mib)})
		}
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				Decide(d, nil)
			}
		})
	}
}
