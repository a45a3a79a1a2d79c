package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
)

const sharedShards = "[labs-1]\n[packages-1]\n"

func TestAssignJobs(t *testing.T) {
	s := exampleSuite(true)
	s.alone = testList{"lab": {"TestChaos"}}
	jobs, err := s.planJobs(thorough, "")
	check(t, err)

	list, err := parseShards(sharedShards+`
		[one] # a comment
		pure TestSlow
		a/busy *
		a/busy TestBubble/a
		lab TestChaos/disks
		lab TestPages/zones
		[two]
		a/busy TestBubble/b
		lab TestEdge`, s.packages)
	check(t, err)

	var got []string
	for _, j := range list.assignJobs(jobs) {
		got = append(got, fmt.Sprintf("%s: %s race=%t alone=%t run=%s skip=%s",
			j.shard, j.name, j.race, j.alone, j.run, j.skip))
	}

	want := []string{
		"one: pure:TestSlow race=true alone=false run=^TestSlow$ skip=",
		"packages-1: pure race=true alone=false run= skip=^TestSlow$",
		"one: a/busy race=true alone=false run= skip=",
		"one: a/busy:TestBubble/a race=false alone=false run=^TestBubble$/^a$ skip=",
		"two: a/busy:TestBubble/b race=false alone=false run=^TestBubble$/^b$ skip=",
		"one: a/busy, no race race=false alone=false run=^(TestBubble)$ skip=^TestBubble$/^a$|^TestBubble$/^b$",
		"packages-1: b/busy race=true alone=false run= skip=",
		"two: lab:TestEdge race=true alone=false run=^(TestEdge)$ skip=^TestChaos$",
		"labs-1: lab:TestPages/tutorial race=true alone=false run=^TestPages$/^tutorial$ skip=^TestChaos$",
		"one: lab:TestPages/zones race=true alone=false run=^TestPages$/^zones$ skip=^TestChaos$",
		"one: lab:TestChaos/disks race=false alone=true run=^TestChaos$/^disks$ skip=",
		"labs-1: lab:TestChaos race=false alone=true run=^(TestChaos)$ skip=^TestChaos$/^disks$",
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

func TestParseShardsRefuses(t *testing.T) {
	for text, want := range map[string]string{
		"pure TestSlow":                                    "want [SHARD]",
		"[labs-1]":                                         "needs a shard [packages-1]",
		sharedShards + "[labs-1]":                          ":3: there is already a shard labs-1",
		sharedShards + "pure TestGone":                     "pure has no test TestGone",
		sharedShards + "pure -race":                        "pure has no test -race",
		sharedShards + "pure *\n[b]\npure *":               "* overlaps with * in shard packages-1",
		sharedShards + "pure TestSlow/a\npure TestSlow":    "TestSlow overlaps with TestSlow/a",
		sharedShards + "pure TestSlow\npure TestSlow/a/b ": "TestSlow/a/b overlaps with TestSlow",
	} {
		_, err := parseShards(text, exampleSuite(true).packages)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestRunWithin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}

		began := time.Now()
		err := runWithin(t.Context(), time.Hour, hang)
		if took := time.Since(began); !errors.Is(err, errLimit) || took != time.Hour {
			t.Errorf("got %v after %v, want the limit after an hour", err, took)
		}

		// An interrupt must end all shards, and the limit only one.
		interrupted, cancel := context.WithCancel(t.Context())
		cancel()
		if err := runWithin(interrupted, time.Hour, hang); !errors.Is(err, context.Canceled) {
			t.Errorf("after an interrupt: got %v, want it canceled", err)
		}
	})
}
