package lifecycle

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/s3server"
)

// backUpToS3 starts SeaweedFS on the laptop, and follows the page that makes it the cluster's target. It returns its URL.
func (s *site) backUpToS3() string {
	need(s.t, "weed")
	laptop, endpoint := s.laptop, fmt.Sprintf("http://%s:8333", s.laptop.IP)
	laptop.ok(fmt.Sprintf("mkdir s3; cd s3; echo '%s' >s3.json; systemd-run --unit=s3 --same-dir /builds/weed %s -dir=. -s3.ip.bind=%s",
		s3server.Config, strings.Join(s3server.Args, " "), laptop.IP))
	put := fmt.Sprintf("curl -sf -X PUT --aws-sigv4 aws:amz:us-east-1:s3 -u %s:%s -H x-amz-content-sha256:UNSIGNED-PAYLOAD %s/%s",
		s3server.AccessKey, s3server.SecretKey, endpoint, s3server.Bucket)
	laptop.await(put + " || true; " + put + "/ready -d yes")
	s.follow("how-to/back-up-to-s3.md", replace("$KEY", s3server.AccessKey), replace("$SECRET", s3server.SecretKey), replace("https://s3.example.com", endpoint))
	return endpoint
}

// TestBackupPages runs the servers in their systemd sandbox, with SeaweedFS on the laptop.
//
//gate:release data
func TestBackupPages(t *testing.T) {
	s := newSite(t, "a")
	need(t, "restic")
	laptop := s.laptop
	a := s.hosts["a"]
	a.ok("ln -s /builds/restic /usr/bin/")
	laptop.ok("sheepctl cluster up a")
	laptop.await("sheepctl backup list | grep a:/var/lib/shepherd/backups")
	s.follow("how-to/verify-a-backup.md")

	endpoint := s.backUpToS3()
	laptop.await("sheepctl doctor | grep '^ok *backup .*in s3://backups/prod'")

	laptop.runPod("idle", a) // imports the image
	laptop.ok("sheepctl apply -f - <<'EOF'\n" + claimData + "---\n" + strings.Replace(deploymentDB, "hostname: b", "hostname: a", 1) +
		"EOF\nsheepctl wait deployment/db --for=condition=Available --timeout=3m")
	volume := func(claim string) string {
		return "/var/lib/shepherd/local-volumes/" + laptop.ok("sheepctl get pvc "+claim+" -o jsonpath='{.spec.volumeName}'")
	}
	first := volume("data")
	a.ok("echo saved >" + first + "/file")
	s.follow("how-to/back-up-volumes.md", replace("$KEY", s3server.AccessKey), replace("$SECRET", s3server.SecretKey), replace("https://s3.example.com", endpoint),
		replace("restic -r", "/builds/restic -r"), before("backup verify", func() { a.ok("echo later >" + first + "/file") }))
	if got := a.ok("cat " + first + "/file " + volume("data") + "/file " + volume("data-copy") + "/file"); got != "later\nsaved\nsaved" {
		t.Errorf("the retained volume and the two restored ones have %q", got)
	}
	laptop.ok("cat files/data/file", "saved")
	laptop.ok("sheepctl backup verify s3://backups/prod --s3-endpoint "+endpoint+" --s3-credentials-file s3.keys --passphrase-file backup.pass", "default/data: the backup of")

	// The same sandbox must let notifications out. A GET of a topic's /publish is a message too.
	need(t, "ntfy")
	ntfy := fmt.Sprintf("http://%s:8080", laptop.IP)
	laptop.ok("systemd-run --unit=ntfy /builds/ntfy serve --listen-http " + laptop.IP + ":8080")
	laptop.await("curl -sf " + ntfy + "/v1/health")
	s.follow("how-to/get-notified.md", replace("https://ntfy.sh", ntfy), replace("https://hc-ping.com/YOUR-CHECK", ntfy+"/beat/publish"))
	laptop.await("curl -sf '" + ntfy + "/a-name-that-nobody-guesses/json?poll=1' | grep 'notifications reach the target ntfy'")
}
