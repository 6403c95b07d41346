package main

import (
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestNeverMemberReadsWordsOnlyOfReleasedServers(t *testing.T) {
	const released = "there is no server x; nothing was changed"
	for response, want := range map[wire.MemberResponse]bool{
		{Message: "reworded", Cause: wire.CauseUnknownServer}: true,
		{Message: released, Cause: wire.CauseOther}:           false,
		{Message: released}:                         true,
		{Message: "server x is no longer a member"}: false,
	} {
		if got := neverMember(response); got != want {
			t.Errorf("%+v: got %v", response, got)
		}
	}
}
