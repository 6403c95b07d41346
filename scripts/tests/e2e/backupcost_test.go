package e2e

import (
	"crypto/rand"
	"flag"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/s3server"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var costKeep = flag.Int("backup.keep", 3, "how many backups BenchmarkSmallFiles keeps")

const (
	bucketRoundTrip   = 20 * time.Millisecond
	filesPerDirectory = 33
)

// distantBucket delays each request by a round trip, and a new connection by the two more of TCP and TLS.
// It counts the requests below a prefix "volumes", which leaves out the backups of the cluster's state.
type distantBucket struct {
	next        http.Handler
	connections sync.Map
	requests    atomic.Int64
}

func (d *distantBucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	delay := bucketRoundTrip
	if _, known := d.connections.LoadOrStore(r.RemoteAddr, true); !known {
		delay *= 3
	}
	if strings.Contains(r.RequestURI, "volumes") {
		d.requests.Add(1)
	}
	<-time.After(delay)
	d.next.ServeHTTP(w, r)
}

func (d *distantBucket) measure(b *testing.B, name string, work func()) {
	d.requests.Store(0)
	start := time.Now()
	work()
	b.ReportMetric(time.Since(start).Seconds(), name+"-s")
	b.ReportMetric(float64(d.requests.Load()), name+"-requests")
}

// BenchmarkSmallFiles compares the commands for a volume of small files with plain restic, which keeps its
// cache between backups. Retention is full, and the kept backups differ. Run it with -benchtime 1x.
//
// Each of Shepherd's backups includes a check of the repository, and a backup of the cluster's state and its images.
// "state" is the cluster's state alone. "setup" sets and tests the target, so like `restic init` it is timed apart.
func BenchmarkSmallFiles(b *testing.B) {
	for _, files := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(files), func(b *testing.B) { benchmarkSmallFiles(b, files) })
	}
}

func benchmarkSmallFiles(b *testing.B, files int) {
	must := func(err error) {
		b.Helper()
		if err != nil {
			b.Fatal(err)
		}
	}
	program := testenv.Program(b, "restic")
	c := newCluster(b, 1, steadyConfig)
	store := s3server.StartTB(b, b.TempDir())
	bucket := &distantBucket{next: httputil.NewSingleHostReverseProxy(store.Client.EndpointURL())}
	listener, err := c.desk.Listen("tcp", net.JoinHostPort(c.desk.IP, "0"))
	must(err)
	front := &httptest.Server{Listener: listener, Config: &http.Server{Handler: bucket}}
	front.Start()
	defer front.Close()

	p := space(b, c, "shop", strings.Replace(dataClaim, "1Mi", "10Gi", 1)+claimPod("db"))
	volume := p.run(b, "get", "pvc", "data", "-o", "jsonpath={.spec.volumeName}")
	dir := filepath.Join(c.workers[0].Data(), "local-volumes", volume)
	write := func(i int) {
		name := fmt.Sprint(dir, "/", i/filesPerDirectory, "/", i)
		must(os.MkdirAll(filepath.Dir(name), 0o755))
		must(os.WriteFile(name, []byte(strings.Repeat(rand.Text(), 40)), 0o644))
	}
	for i := range files {
		write(i)
	}
	must(exec.Command("sync", "--file-system", dir).Run())

	pass := filepath.Join(c.dir, "pass")
	keep := fmt.Sprint(*costKeep)
	p.run(b, "backup", "passphrase", pass)
	restic := func(args ...string) {
		cmd := exec.Command(program, args...)
		cmd.Stderr = os.Stderr
		cmd.Env = []string{
			"RESTIC_REPOSITORY=s3:" + front.URL + "/backups/plain/volumes", "RESTIC_PASSWORD_FILE=" + pass,
			"RESTIC_CACHE_DIR=" + c.dir + "/cache",
			"AWS_ACCESS_KEY_ID=" + s3server.AccessKey, "AWS_SECRET_ACCESS_KEY=" + s3server.SecretKey,
		}
		must(c.desk.Run(cmd))
	}
	restic("init")
	bucket.measure(b, "first-restic", func() { restic("backup", dir) })
	bucket.measure(b, "first-restic-check", func() { restic("check") })
	bucket.measure(b, "setup", func() {
		p.run(b, "backup", "schedule", "--volumes=false", "--keep", keep, "--to", "s3://backups/prod",
			"--s3-endpoint", front.URL, "--s3-credentials-file", store.CredentialsFile, "--passphrase-file", pass)
	})
	bucket.measure(b, "state", func() { p.run(b, "backup", "now") })
	bucket.measure(b, "first", func() { p.run(b, "backup", "schedule", "--volumes") })
	for i := range *costKeep - 1 {
		write(i * filesPerDirectory)
		restic("backup", dir)
		p.run(b, "backup", "now")
	}
	bucket.measure(b, "routine", func() { p.run(b, "backup", "now") })
	bucket.measure(b, "routine-restic-backup", func() { restic("backup", dir) })
	bucket.measure(b, "routine-restic-forget", func() { restic("forget", "--keep-last", keep) })
	bucket.measure(b, "routine-restic-check", func() { restic("check") })

	must(os.RemoveAll(c.dir + "/cache")) // as on a new machine
	bucket.measure(b, "restore-restic", func() { restic("restore", "latest", "--verify", "--target", c.dir+"/files") })
	bucket.measure(b, "restore", func() { p.run(b, "backup", "restore-volume", "data", "--into", "copy") })
	b.ReportMetric(0, "ns/op")
}
