package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/testscript"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
)

// TestStacks runs the scripts in testdata/stacks against two toy swarms: $OURS with our client and $STOCK with the
// stock docker client.
func TestStacks(t *testing.T) {
	stock, err := exec.LookPath("docker")
	if err != nil {
		t.Skip("there is no docker client on this machine")
	}

	testscript.Run(t, testscript.Params{
		Dir: "testdata/stacks",
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"until": cmdUntil,
			"same":  cmdSame,
			"both":  cmdBoth,
		},
		Setup: func(e *testscript.Env) error {
			var swarms [2]*control.Control
			for i, name := range []string{"OURS", "STOCK"} {
				sock, ctl, err := serveToySwarm(e)
				if err != nil {
					return err
				}

				swarms[i] = ctl
				e.Vars = append(e.Vars, name+"=unix://"+sock)
			}

			e.Values["swarms"] = swarms
			e.Vars = append(e.Vars, "GORACE=atexit_sleep_ms=0", "HOME="+e.WorkDir, "DOCKER="+stock)
			return writeStackFiles(e.WorkDir)
		},
	})
}

// writeStackFiles writes fixtures too large for a script: a stack of fifty services, and secrets and configs at their
// size limits.
func writeStackFiles(dir string) error {
	var fifty strings.Builder
	fifty.WriteString("services:\n")
	for i := range 50 {
		fmt.Fprintf(&fifty,
			"  s%02d:\n    image: hello:1\n    environment: {NUMBER: \"%d\"}\n    deploy: {replicas: 2}\n", i, i)
	}

	for name, data := range map[string][]byte{
		"fifty.yaml":      []byte(fifty.String()),
		"secret.fits":     bytes.Repeat([]byte{0xff}, cluster.MaxSecretSize-1),
		"secret.too-long": bytes.Repeat([]byte{0xff}, cluster.MaxSecretSize),
		"config.fits":     bytes.Repeat([]byte{0}, 1000*1024-1),
		"config.too-long": bytes.Repeat([]byte{0}, 1000*1024),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o644); err != nil {
			return err
		}
	}

	return nil
}

// cmdBoth implements the script command `both ARG...`, which runs shoal and docker, each against its own swarm. With
// `! both REGEXP ARG...`, both must fail with a matching error.
func cmdBoth(ts *testscript.TestScript, neg bool, args []string) {
	pattern := ""
	if neg {
		pattern, args = args[0], args[1:]
	}

	for _, c := range [][2]string{{"shoal", "OURS"}, {ts.Getenv("DOCKER"), "STOCK"}} {
		err := ts.Exec(c[0], append([]string{"-H", ts.Getenv(c[1])}, args...)...)
		if (err != nil) != neg {
			ts.Fatalf("%s: %v", c[0], err)
		}

		if neg {
			ts.Check(checkMatch(pattern, ts.ReadFile("stderr"), filepath.Base(c[0])))
		}
	}
}

// cmdSame implements the script command `same`, which fails if the specs in the two swarms differ.
func cmdSame(ts *testscript.TestScript, _ bool, _ []string) {
	swarms := ts.Value("swarms").([2]*control.Control)
	ours, err := specsByName(swarms[0])
	ts.Check(err)
	stock, err := specsByName(swarms[1])
	ts.Check(err)
	if len(stock) == 0 {
		ts.Fatalf("there is nothing to compare")
	}

	if d := cmp.Diff(stock, ours); d != "" {
		ts.Fatalf("the stock client's swarm, and ours:\n%s", d)
	}
}

// specsByName returns the specs of a swarm's objects, keyed by kind and name, with IDs replaced by names.
func specsByName(c *control.Control) (map[string]any, error) {
	ctx := context.Background()
	services, err := c.Services(ctx, nil, false)
	if err != nil {
		return nil, err
	}

	networks, err := c.Networks(ctx)
	if err != nil {
		return nil, err
	}

	secrets, err := c.Secrets(ctx, nil)
	if err != nil {
		return nil, err
	}

	configs, err := c.Configs(ctx, nil)
	if err != nil {
		return nil, err
	}

	specs, names := map[string]any{}, []string{}
	for _, s := range services {
		specs["service "+s.Spec.Name] = s.Spec
	}

	for _, n := range networks {
		names = append(names, n.ID, n.Name)
		specs["network "+n.Name] = map[string]any{
			"driver":     n.Driver,
			"labels":     n.Labels,
			"attachable": n.Attachable,
			"internal":   n.Internal,
		}
	}

	for _, s := range secrets {
		names = append(names, s.ID, s.Spec.Name)
		specs["secret "+s.Spec.Name] = s.Spec
	}

	for _, s := range configs {
		if s.Spec.Labels["shoal.stack.revision"] == "" { // only our client stores revisions
			names = append(names, s.ID, s.Spec.Name)
			specs["config "+s.Spec.Name] = s.Spec
		}
	}

	data, err := json.Marshal(specs)
	if err != nil {
		return nil, err
	}

	out := map[string]any{}
	return out, json.Unmarshal([]byte(strings.NewReplacer(names...).Replace(string(data))), &out)
}

// checkMatch returns an error if text does not match pattern.
func checkMatch(pattern, text, clientName string) error {
	re, err := regexp.Compile("(?m)" + pattern)
	if err == nil && !re.MatchString(text) {
		err = fmt.Errorf("%s does not say %s:\n%s", clientName, pattern, text)
	}
	return err
}
