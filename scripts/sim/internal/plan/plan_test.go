package plan

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestEveryPlanSurvivesItsText(t *testing.T) {
	seen := map[Kind]bool{}
	for seed := range uint64(2000) {
		p, again := New(seed), New(seed)
		if err := again.SetFaults(Format(p.Faults)); err != nil || !reflect.DeepEqual(p, again) {
			t.Fatalf("seed %d: %v\n%+v\n%+v", seed, err, p, again)
		}
		losesData := map[string]bool{}
		for _, f := range p.Faults {
			if seen[f.Kind] = true; f.Kind == Rot || f.Kind == Replace || f.Kind == Leave {
				losesData[f.Target] = true
			}
		}
		if len(losesData) > 1 {
			t.Fatalf("seed %d destroys data on %v", seed, losesData)
		}
	}
	if len(seen) != len(Kinds) {
		t.Errorf("only %v were drawn", seen)
	}
}

func TestBadFaults(t *testing.T) {
	for text, want := range map[string]string{
		"":                                "write KIND",
		"kill:s1":                         "write KIND",
		"melt:s1@1s+1s":                   "the kind must be",
		"kill:s9@1s+1s":                   "the target of kill",
		"rot:n1@1s+1s":                    "the target of rot",
		"hang:s1@1s+1s":                   "the target of hang",
		"cut:s1@1s+1s":                    "the peer must be",
		"kill:s1/s2@1s+1s":                "takes no peer",
		"clock:s1@1s+1s":                  "need an amount",
		"kill:s1@1s+1s=1s":                "need an amount",
		"kill:s1@1+1s":                    "missing unit",
		"stall:s1@1s+1s=-1s":              "negative",
		"kill:s1@1s+1s,,":                 "write KIND",
		"grow:s1@1s+1s":                   "the target of grow",
		"leave:s1@1s+1s,replace:s2@1s+1s": "cannot have both",
		"old-level:leader@0+1s":           "must name a server",
	} {
		if p := New(4); !strings.Contains(errText(p.SetFaults(text)), want) || !reflect.DeepEqual(p, New(4)) {
			t.Errorf("%q: got %v, want %q and an unchanged plan", text, p.SetFaults(text), want)
		}
	}
}

func TestOneServerRefusesFaultsThatNeedOthers(t *testing.T) {
	if p := New(31); p.Servers != 1 || !strings.Contains(errText(p.SetFaults("replace:s1@1s+1s")), "has one server") {
		t.Errorf("got %d servers and the faults %v", p.Servers, p.Faults)
	}
}

func errText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func FuzzFaults(f *testing.F) {
	f.Add(Format(New(4).Faults))
	f.Fuzz(func(t *testing.T, text string) {
		p, again := New(4), New(4)
		if p.SetFaults(text) == nil && (again.SetFaults(Format(p.Faults)) != nil || !reflect.DeepEqual(p, again)) {
			t.Errorf("%q became %q", text, Format(p.Faults))
		}
	})
}

func TestShrinkKeepsWhatIsNeeded(t *testing.T) {
	var faults []Fault
	for _, kind := range Kinds {
		faults = append(faults, Fault{Kind: kind})
	}
	for _, needed := range [][]Fault{nil, faults[3:4], {faults[0], faults[7], faults[len(faults)-1]}, faults} {
		got := Shrink(faults, func(list []Fault) bool {
			return !slices.ContainsFunc(needed, func(f Fault) bool { return !slices.Contains(list, f) })
		})
		if !slices.Equal(got, needed) {
			t.Errorf("got %v, want %v", got, needed)
		}
	}
}
