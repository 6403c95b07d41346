package volumes

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

func TestAwaitBackupsReadsEachStatusOfAWatch(t *testing.T) {
	const pending, saved = `{"claims": [{"pending": true}]}`, `{"claims": [{}]}`
	for title, responses := range map[string][]string{
		"one watch":            {pending + pending + saved + pending},
		"watches that end":     {pending, pending, saved},
		"a watch that is lost": {pending + pending[:9], "", saved},
	} {
		t.Run(title, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				requests := 0
				watch := WatchStatus(func(_ context.Context, _ string, read func(io.Reader) error) error {
					if requests++; requests > len(responses) {
						t.Fatal("one request too many")
					}
					return read(strings.NewReader(responses[requests-1]))
				})
				status, err := AwaitBackups(t.Context(), watch, io.Discard, func(status volumebackup.Status) (string, error) {
					if status.Claims[0].Pending {
						return "the claim", nil
					}
					return "", nil
				})
				if err != nil || status.Claims[0].Pending || requests != len(responses) {
					t.Errorf("%+v, %v after %d requests", status, err, requests)
				}
			})
		})
	}
}
