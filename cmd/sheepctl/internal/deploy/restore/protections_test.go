package restore

import (
	"reflect"
	"testing"

	"github.com/shepherd-project/shepherd/cluster/backup"
)

func TestThePlansStatesAreSentToo(t *testing.T) {
	leader := backup.LaterState{Source: "server b", IsLive: true, Revision: 9}
	stale := backup.LaterState{Source: "a", Revision: 5}
	full := backup.LaterState{Source: "b", Problem: "no space left on device"}
	got := withPlanned([]backup.LaterState{stale, full}, []backup.LaterState{{Source: "a", Problem: "busy"}, leader})
	if want := []backup.LaterState{stale, full, leader}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
