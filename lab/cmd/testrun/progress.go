package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
)

const progressInterval = 30 * time.Second

// showProgress prints what describe returns at every progressInterval, until stop is called.
func showProgress(ctx context.Context, c *counter, describe func() string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	began, ticks := time.Now(), time.Tick(progressInterval)

	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-ticks:
				c.printLine(fmt.Sprintf("...   %v: %s", time.Since(began).Round(time.Second), describe()))
			}
		}
	})

	return func() {
		cancel()
		wg.Wait()
	}
}

// describeBuild says how many of the jobs' programs go test has written or touched since it began.
func describeBuild(jobs []job, began time.Time) string {
	all, built := map[string]bool{}, map[string]bool{}
	for _, j := range jobs {
		all[j.program()] = true
		if info, err := os.Stat(j.program()); err == nil && info.ModTime().After(began) {
			built[j.program()] = true
		}
	}

	return fmt.Sprintf("%d of %d test programs built", len(built), len(all))
}

// jobProgress knows which jobs run, and how many have ended.
type jobProgress struct {
	mu           sync.Mutex
	total, ended int
	running      []string
}

func (p *jobProgress) begin(j job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running = append(p.running, j.name)
}

func (p *jobProgress) end(j job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running = slices.DeleteFunc(p.running, func(name string) bool { return name == j.name })
	p.ended++
}

func (p *jobProgress) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return fmt.Sprintf("%d of %d jobs done; running %s", p.ended, p.total, strings.Join(p.running, "; "))
}
