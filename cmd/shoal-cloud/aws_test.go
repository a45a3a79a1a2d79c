//go:build !race

package main

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/cmd/internal/cloud"
	"shoal.dev/shoal/dist"
	"shoal.dev/shoal/lab/cloudtest"
)

const handSource = "https://example.test/shoal.tar.zst"

func (w *world) aws() *cloudtest.AWS { return w.account.(*cloudtest.AWS) }

// createByHand deploys a template as the stack "prod". Its leader suspends nothing.
func (w *world) createByHand(template string, size cloud.Size) {
	parameters := map[string]string{
		"Source": handSource, "Checksum": strings.Repeat("0", 64), "KeyName": "prod", "SSHFrom": "192.0.2.0/24",
		"Managers": fmt.Sprint(size[cloud.Manager]), "Workers": fmt.Sprint(size[cloud.Worker]),
	}

	w.aws().ImportKeyByHand(makeKey("the user"))
	if !w.aws().CreateStackByHand("prod", template, parameters) {
		w.t.Fatal("the stack was refused")
	}
	w.settle()
}

func TestAWSAdoptsOnlyStacksOfItsTemplate(t *testing.T) {
	inWorld(t, cloud.AWS, func(w *world) {
		for _, c := range []command{create(1, 0), remove().allowingData()} {
			c.name = "blog"
			w.wantFailure(c, &fault{}, "not from Shoal's template")
		}

		empty := w.account.List()
		w.createByHand(dist.AWSTemplate, size(3, 0))
		w.must(create(1, 0))
		w.must(scale(cloud.Size{cloud.Worker: 1}, ""))
		if got, want := w.describeEnd(), strings.Repeat(smallManager+"; ", 3)+smallWorker; got != want {
			w.t.Errorf("the swarm is %q, want %q", got, want)
		}
		if got := w.own()[3].Parameters["Source"]; got != handSource {
			w.t.Errorf("the worker installs %s, want the stack's own release", got)
		}

		w.mayLoseAll = true
		w.must(remove())
		w.wantAccount(empty)
	})
}

// TestGuideListsThePermissions compares the guide's policy with the calls that the commands make, and with the services
// that CloudFormation calls in the user's name.
func TestGuideListsThePermissions(t *testing.T) {
	var made []string
	record := func(w *world) { made = append(made, w.account.(*cloudtest.AWS).Calls()...) }
	for _, s := range scenarios {
		inWorld(t, cloud.AWS, func(w *world) {
			s.play(w, &fault{})
			record(w)
		})
	}
	inWorld(t, cloud.AWS, func(w *world) {
		w.wantFailure(order(cloud.Order{Size: size(1, 0)}, cloudtest.SoldOut), &fault{}, "ROLLBACK_COMPLETE")
		record(w)
	})
	for _, story := range awsStories {
		inWorld(t, cloud.AWS, func(w *world) {
			story(w)
			record(w)
		})
	}

	listed := readPolicy(t)
	slices.Sort(made)
	if want := slices.Compact(made); !slices.Equal(listed["Commands"], want) {
		t.Errorf("the guide lists\n%q\nand the commands call\n%q", listed["Commands"], want)
	}

	resourceType := regexp.MustCompile(`(?m)^    Type: AWS::(\w+?)(V2)?::`)
	for _, match := range resourceType.FindAllStringSubmatch(dist.AWSTemplate, -1) {
		isOfService := func(action string) bool { return strings.HasPrefix(action, strings.ToLower(match[1])+":") }
		if !slices.ContainsFunc(listed["Template"], isOfService) {
			t.Errorf("the guide allows CloudFormation nothing in %s", match[1])
		}
	}
}

// readPolicy returns the actions of each statement of the guide's policy.
func readPolicy(t *testing.T) map[string][]string {
	page, err := os.ReadFile("../../docs/guides/cloud.md")
	if err != nil {
		t.Fatal(err)
	}

	var policy struct {
		Statement []struct {
			Sid    string
			Action []string
		}
	}
	_, block, _ := strings.Cut(string(page), "```json")
	if err := json.NewDecoder(strings.NewReader(block)).Decode(&policy); err != nil {
		t.Fatal(err)
	}

	actions := map[string][]string{}
	for _, s := range policy.Statement {
		actions[s.Sid] = s.Action
	}
	return actions
}
