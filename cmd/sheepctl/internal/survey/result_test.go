package survey

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

// viewOf is the response of an older server, which advises recovery by itself. s2 has the
// longest log.
func viewOf(from, leader int, reaches func(from, to int) bool) *view {
	s := &wire.ClusterStatus{Server: fmt.Sprint("s", from), DataDir: fmt.Sprint("/data", from), Term: 2, Message: "shepherd recover"}
	if leader >= 0 && reaches(from, leader) {
		s.Leader, s.Message = fmt.Sprint("s", leader), ""
	}
	for to := range 3 {
		name := fmt.Sprint("s", to)
		m := wire.Member{ID: name + "-id", Name: name, Address: name, Role: wire.RoleVoter}
		if reaches(from, to) {
			m.LastIndex, m.Healthy = uint64(10+to), s.Leader != ""
		}
		s.Members = append(s.Members, m)
	}
	return &view{url: "https://" + s.Server, status: s, alive: true}
}

func TestCorruptServerIsNoPartition(t *testing.T) {
	alone := func(from, to int) bool { return from == to }
	r := merge([]*view{{url: "https://s0", err: errTimeout}, {url: "https://s1", alive: true, err: wire.WithCause(errors.New("server s1 is repairing"), wire.CauseRepairing)}, viewOf(2, -1, alone)}, false)
	if !strings.Contains(r.Message, "s1 (s1) cannot vote") || strings.Contains(r.Message, "network") {
		t.Error(r.Message)
	}
}

// Every state of the links, every set of servers that the client reaches, with and without
// a leader and --server.
func TestRecoveryIsAdvisedOnlyWithoutMajority(t *testing.T) {
	for state := range 1 << 11 {
		links, visible, leader, pinned := state&63, state>>6&7, state>>9&1*2-1, state>>10 == 1
		reaches := func(from, to int) bool { return from == to || links>>(2*from+(to-from+2)%3)&1 == 1 }
		if visible == 0 || pinned && visible&1 == 0 {
			continue
		}
		var views []*view
		alive, led, last := map[int]bool{}, false, 0
		for from := range 3 {
			if visible>>from&1 == 0 {
				views = append(views, &view{url: fmt.Sprint("https://s", from), err: errTimeout})
				continue
			}
			views, last = append(views, viewOf(from, leader, reaches)), from
			led = led || views[from].status.Leader != ""
			for to := range 3 {
				if reaches(from, to) {
					alive[to] = true
				}
			}
		}
		r := merge(views, pinned)
		text, err := json.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		lost := len(alive) < 2 && !led
		if strings.Contains(string(text), "recover") != lost || lost && !strings.HasSuffix(r.Message, fmt.Sprint("/data", last)) || !pinned && led != (r.Leader == "s1") {
			t.Fatalf("state %011b: %s", state, text)
		}
		for from, s := range r.Servers {
			asked, to := views[from].status != nil, (from+1)%3
			if ok, known := s.Reaches[fmt.Sprint("s", to)]; known != asked || asked && (ok != reaches(from, to) || r.Members[from].Healthy && !reaches(from, 1)) {
				t.Fatalf("state %011b, s%d: %s", state, from, text)
			}
		}
	}
}
