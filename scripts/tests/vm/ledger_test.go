package vm

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// commitPause keeps the emulated databases from taking all CPU time.
const commitPause = 300 * time.Millisecond

// ledger is the client of one database. Each transaction increments a counter, so a database that has
// lost a commit acknowledges a number for the second time. It keeps reading from pods that were cut
// off, because what they acknowledge counts too.
type ledger struct {
	app, claim string

	mu           sync.Mutex
	acknowledged map[int]bool
	last         time.Time
	longestGap   time.Duration
	problems     []string
}

// The first statement of a connection prints how many rows the counter lacks. With less than
// "extra", SQLite does not sync the removal of its journal, and any power cut can undo its last commit.
var statements = map[string]struct {
	port         int
	open, commit string
}{
	"postgres": {9001, "create table if not exists orders (id int primary key); create table if not exists total as select 0 n; select n - (select count(*) from orders) from total;",
		"with t as (update total set n = n + 1 returning n) insert into orders select n from t returning id;"},
	"sqlite": {9002, "pragma synchronous = extra; create table if not exists orders (id integer primary key); create table if not exists total as select 0 n; select n - (select count(*) from orders) from total;",
		"begin immediate; update total set n = n + 1; insert into orders select n from total; create temp table if not exists mine (n); delete from mine; insert into mine select n from total; commit; select n from mine;"},
}

func (c *cluster) newLedger(t *testing.T, app, claim string) *ledger {
	t.Helper()
	l := &ledger{app: app, claim: claim, acknowledged: map[int]bool{}}
	listener, err := c.desk.Listen("tcp", fmt.Sprint(deskIP, ":", statements[app].port))
	check(t, err)
	t.Cleanup(func() { check(t, listener.Close()) })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go l.serve(conn)
		}
	}()
	return l
}

// serveInitdb offers the result of initdb as an archive, because emulating it takes minutes.
func (c *cluster) serveInitdb(t *testing.T, image string) {
	t.Helper()
	c.run(t, "sh", "-ec", `mkdir "$1" && cd "$1" && tar -xOf "$2" layer.tar | tar -x && : >dev/null && chmod 666 dev/null
		chroot --userspec=999:999 . /bin/initdb -D /tmp/pg --data-checksums --no-locale --wal-segsize=1 --no-sync
		rm -r tmp/pg/base/1 tmp/pg/base/4 && tar -C tmp -cf ../pg.tar pg`, "sh", c.path("image"), image)
	archive, err := os.ReadFile(c.path("pg.tar"))
	check(t, err)
	listener, err := c.desk.Listen("tcp", deskIP+":9003")
	check(t, err)
	t.Cleanup(func() { check(t, listener.Close()) })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_, _ = conn.Write(archive) // tar sees any error
			conn.Close()
		}
	}()
}

func (l *ledger) serve(conn net.Conn) {
	defer conn.Close()
	lines := bufio.NewScanner(conn)
	ask := func(statement string) (int, bool) {
		if _, err := fmt.Fprintln(conn, statement); err != nil || !lines.Scan() {
			return 0, false
		}
		n, err := strconv.Atoi(strings.TrimSpace(lines.Text()))
		return n, err == nil
	}
	if missing, ok := ask(statements[l.app].open); !ok {
		return
	} else if missing != 0 {
		l.problem("%d rows are missing", missing)
	}
	for n, ok := ask(statements[l.app].commit); ok; n, ok = ask(statements[l.app].commit) {
		if l.record(n) {
			l.problem("commit %d was acknowledged twice, so one was lost", n)
		}
		<-time.After(commitPause)
	}
}

func (l *ledger) record(n int) (again bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.last.IsZero() {
		l.longestGap = max(l.longestGap, time.Since(l.last))
	}
	again, l.acknowledged[n], l.last = l.acknowledged[n], true, time.Now()
	return again
}

func (l *ledger) problem(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.problems = append(l.problems, l.app+": "+fmt.Sprintf(format, args...))
}

func (l *ledger) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acknowledged)
}

// awaitCommits waits for new ones.
func (l *ledger) awaitCommits(t *testing.T) {
	t.Helper()
	before := l.count()
	await(t, l.app+" commits", func() error {
		if n := l.count() - before; n < 3 {
			return fmt.Errorf("%d new commits", n)
		}
		return nil
	})
}

// audit fails if a commit was lost since the last audit.
func (l *ledger) audit(t *testing.T) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, problem := range l.problems {
		t.Error(problem)
	}
	t.Logf("%s: %d commits so far, and the longest gap was %v", l.app, len(l.acknowledged), l.longestGap.Round(100*time.Millisecond))
	l.problems, l.longestGap = nil, 0
}
