package resource

import (
	"fmt"

	"github.com/shepherd-project/shepherd/fsm"
)

// CheckLevel returns an error while some server may be too old for objects of the kind. The
// level never falls and older builds cannot start at it, so they never see such an object.
func (k *Kind) CheckLevel(v *fsm.View) error {
	if k.Level == 0 || v.Level() >= k.Level {
		return nil
	}
	return fmt.Errorf("%s cannot be written until every server is upgraded: they need command level %d and the cluster is at level %d; "+
		"`sheepctl cluster status` shows which servers are behind", k.GroupResource(), k.Level, v.Level())
}
