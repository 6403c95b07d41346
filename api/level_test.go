package api

import "github.com/shepherd-project/shepherd/fsm"

// raiseLevel does what the leader does once every server is upgraded.
func (f *fixture) raiseLevel() {
	f.apply(fsm.Op{Verb: fsm.Create, Key: fsm.LevelKey, UID: "level", Data: fsm.LevelData(fsm.Level)}, nil)
}
