package up

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/install"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

func TestCertificatesAreReadInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		connection := &session.Connection{Hosts: deploytest.Distant(t, "s:S a:A b:A c:A d:A", "", deploytest.WithoutFiles())}
		u := &up{Connection: connection, installer: &install.Installer{Connection: connection}}
		began := time.Now()
		err := u.planCARejoins(t.Context())
		if took, want := time.Since(began), 2*deploytest.RoundTrip; err != nil || took != want { // an agent's certificate, and its CA's
			t.Errorf("%v after %v, want success after %v", err, took, want)
		}
	})
}
