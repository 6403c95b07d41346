package imagesend

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestRecordKeepsTheLatestDigestOfEachTag(t *testing.T) {
	got := withDigests("web:1@old\ndb:1@kept\n", map[string]string{"web:1": "new", "web@pinned": "pinned"})[wire.ImportRecordKey]
	if got != "db:1@kept\nweb:1@new\n" {
		t.Errorf("%q", got)
	}
	many := map[string]string{}
	for i := range maxRecorded - 1 {
		many[fmt.Sprint("app:", i)] = "d"
	}
	if got = withDigests(got, many)[wire.ImportRecordKey]; !strings.HasPrefix(got, "web:1@new\n") || strings.Count(got, "\n") != maxRecorded {
		t.Errorf("%d lines that begin with %.20q", strings.Count(got, "\n"), got)
	}
}
