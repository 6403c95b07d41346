// Command probe uses each source of nondeterminism that the overlay removes, and prints a digest of
// what it saw. It panics if a feature of package rt does not work. Arguments: a seed, and a directory.
package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/rt"
)

var (
	digest = sha256.New()
	noise  [][]byte
)

func main() {
	seed, err := strconv.ParseUint(os.Args[1], 10, 64)
	must(err == nil, "a seed")
	rt.Run(seed, func() {
		rt.SetPreempt(3, runtime.Gosched)
		for range 5 {
			race()
			rt.Collect()
		}
		processes()
		calls(os.Args[2])
		fmt.Printf("%x\n", digest.Sum(nil))
		os.Exit(0)
	})
}

func must(ok bool, what string) {
	if !ok {
		panic("failed: " + what)
	}
}

func race() {
	type key struct {
		name string
		p    any
	}
	defer rt.NewProcess("race").Enter().Enter()
	var (
		mu       sync.Mutex
		wg       sync.WaitGroup
		pointers = map[*int]int{}
		structs  = map[key]int{}
	)
	parent, cancel := context.WithCancel(context.Background())
	time.AfterFunc(time.Second, cancel)
	for i := range 300 {
		noise = append(noise[:0], make([]byte, 8+os.Getpid()%7*8)) // addresses differ from run to run
		for range os.Getpid() % 5 {
			noise = append(noise, make([]byte, 8))
		}
		p := new(int)
		pointers[p], structs[key{"k", p}] = i, i
		ctx, done := context.WithCancel(parent)
		wg.Go(func() {
			defer done()
			select {
			case <-ctx.Done():
			case <-time.After(time.Second):
			}
			mu.Lock()
			defer mu.Unlock()
			time.Sleep(time.Millisecond)
			fmt.Fprintln(digest, i, ctx.Err(), time.Now(), rand.Text())
		})
	}
	rt.Collect()
	wg.Wait()
	for p, i := range pointers {
		must(structs[key{"k", p}] == i, "a lookup after a collection")
		fmt.Fprintln(digest, i)
	}
	for _, i := range structs {
		fmt.Fprintln(digest, i)
	}
}

func processes() {
	p, start, ticks := rt.NewProcess("p"), time.Now(), 0
	p.SetWall(time.Hour)
	outside := p.Enter()
	must(time.Since(start) == 0 && time.Now().Round(0).Sub(start) == time.Hour, "a step of the wall clock only")
	go func() {
		for range time.Tick(time.Second) {
			ticks++
		}
	}()
	time.AfterFunc(5*time.Second, func() {
		must(rt.Owner() == "p", "a timer's process")
		ticks += 100
	})
	outside.Enter()
	time.Sleep(2500 * time.Millisecond)
	p.Freeze(true)
	time.Sleep(time.Minute)
	must(ticks == 2, "a freeze")
	p.Freeze(false)
	time.Sleep(time.Millisecond)
	must(ticks > 102, "the end of a freeze")
}

// grow moves the stack.
func grow(n int) byte {
	var pad [1024]byte
	if n > 0 {
		pad[n] = grow(n - 1)
	}
	return pad[n/2]
}

func calls(dir string) {
	rt.SetHandler(func(c rt.Call) (uintptr, syscall.Errno) {
		grow(200)
		if c.Trap == syscall.SYS_FSYNC {
			time.Sleep(time.Second)
			return 0, syscall.EIO
		}
		return c.Execute()
	})
	rt.SetNetwork(func(context.Context, string, string) (net.Conn, error) { return nil, syscall.ENOLINK }, nil)
	defer rt.NewProcess("calls").Enter().Enter()
	f, err := os.Create(filepath.Join(dir, "file"))
	must(err == nil, "a file")
	_, err = f.WriteString("text")
	must(err == nil && errors.Is(f.Sync(), syscall.EIO), "a failing fsync")
	var wg sync.WaitGroup
	wg.Go(func() {
		var onStack syscall.Stat_t
		must(syscall.Fstat(int(f.Fd()), &onStack) == nil && onStack.Size == 4, "an argument on a stack that moves")
	})
	wg.Wait()
	_, err = net.Dial("tcp", "127.0.0.1:1")
	must(errors.Is(err, syscall.ENOLINK), "a dial")
}
