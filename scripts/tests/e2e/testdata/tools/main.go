// Command tools is what the tests run inside of containers by hand.
package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

func main() {
	if len(os.Args) < 2 {
		os.Exit(2)
	}
	switch os.Args[1] {
	case "cat": // says when there is nothing more to come
		n, _ := io.Copy(os.Stdout, os.Stdin)
		fmt.Fprintln(os.Stderr, "copied", n)
	case "exit":
		code, _ := strconv.Atoi(os.Args[2])
		fmt.Println("out")
		fmt.Fprintln(os.Stderr, "err")
		os.Exit(code)
	case "size": // of the terminal
		size, err := unix.IoctlGetWinsize(0, unix.TIOCGWINSZ)
		fmt.Println(size, err)
	case "peer": // what the first process is, as this one sees it
		command, err := os.ReadFile("/proc/1/cmdline")
		fmt.Printf("%q %v\n", command, err)
	case "whoami": // as a program that uses the API from within the cluster
		if err := whoami(); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
	case "guestbook":
		fmt.Println(guestbook(os.Args[2:]))
		os.Exit(1)
	case "register":
		fmt.Println(register(os.Args[2]))
		os.Exit(1)
	case "show":
		text, err := os.ReadFile(os.Args[2])
		fmt.Print(string(text))
		if err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
	case "index": // of a pod of an indexed Job
		host, err := os.Hostname()
		if err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		fmt.Println("index", os.Getenv("JOB_COMPLETION_INDEX"), "on", host)
	case "once": // fails if the file is not there yet, and makes it
		if _, err := os.Stat(os.Args[2]); err != nil {
			fmt.Println(err, os.WriteFile(os.Args[2], nil, 0o600))
			os.Exit(1)
		}
	case "write":
		if err := os.WriteFile(os.Args[2], []byte(os.Args[3]), 0o600); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
	case "bind":
		if err := unix.Mount(os.Args[2], os.Args[3], "", unix.MS_BIND, ""); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
	case "look":
		for _, question := range os.Args[2:] {
			fmt.Println(look(question))
		}
	case "late": // exits at once, and leaves a child that writes 3 s later
		child := exec.Command("/proc/self/exe", "late-child")
		child.Stdout = os.Stdout
		if err := child.Start(); err != nil {
			fmt.Println(err)
		}
	case "late-child":
		time.Sleep(3 * time.Second)
		fmt.Println("late output")
	case "hear":
		fmt.Println(hear())
		os.Exit(1)
	case "echo-late":
		fmt.Println(echoLate(os.Args[2]))
		os.Exit(1)
	case "call":
		if err := call(os.Args[2]); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
	case "dump", "dump-on-input", "slow-sum", "serve-dump", "send-once":
		if err := stream(os.Args[1], os.Args[2]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	case "database":
		fmt.Println(database(os.Args[2], os.Args[3]))
		os.Exit(1)
	case "volume":
		if err := describeVolume(os.Args[2]); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
	case "hog":
		fmt.Println(hog(os.Args[2], os.Args[3]))
		os.Exit(1)
	case "count": // prints so many numbered lines, and stays
		lines, _ := strconv.Atoi(os.Args[2])
		for i := range lines {
			fmt.Println("line", i)
		}
		time.Sleep(time.Hour)
	case "tick": // prints numbered lines until a file exists, and then fails
		for i := 0; ; i++ {
			fmt.Println("tick", i)
			if _, err := os.Stat(os.Args[2]); err == nil {
				fmt.Print("the end")
				os.Exit(7)
			}
			time.Sleep(10 * time.Millisecond)
		}
	case "crash": // after more lines than a screen holds
		for i := range 100 {
			fmt.Println("line", i)
		}
		fmt.Println("the last words")
		os.Exit(1)
	case "nap":
		d, err := time.ParseDuration(os.Args[2])
		if err != nil {
			panic(err)
		}
		time.Sleep(d)
	case "sleep":
		fmt.Println("ready")
		time.Sleep(time.Hour)
	}
}
