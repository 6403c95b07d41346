package main

import (
	"os/exec"
	"time"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// processes are a peer's servers.
type processes struct{ all []*daemons.Daemon }

// start starts one server. Its output goes to a file; change may say otherwise.
func (p *processes) start(log string, change func(*exec.Cmd), program string, args ...string) error {
	d := &daemons.Daemon{Path: program, Args: args, Log: log, Change: change}
	p.all = append(p.all, d)
	return d.Start()
}

func (p *processes) stop() error {
	all := p.all
	p.all = nil
	return daemons.KillAll(all)
}

// cpu is the processor time that all servers have used so far.
func (p *processes) cpu() (sum time.Duration, err error) {
	for _, d := range p.all {
		used, err := d.CPU()
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// memory is what each server has resident, in megabytes.
func (p *processes) memory() (each []int, err error) {
	for _, d := range p.all {
		size, err := d.Memory()
		if err != nil {
			return nil, err
		}
		each = append(each, (size+500_000)/1_000_000)
	}
	return each, nil
}
