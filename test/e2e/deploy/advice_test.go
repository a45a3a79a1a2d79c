package deploy_test

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

const advisedStack = `
name: scratch
services:
  web:
    image: busybox
    init: true
    command: sh -c '%s; exec httpd -f -p 80 -h /data'
    ports: ["8080:80"]
    volumes: ["data:/data", "./code:/code:ro"]
volumes: {data: }
`

// TestAdviceWorksAsPrinted lets a release of a protected stack stay down, and pastes the advice into a shell. The
// swarm, the file and the stack's name are all not the defaults.
func TestAdviceWorksAsPrinted(t *testing.T) {
	lt := e2e.Laptop{TestLab: e2e.NewLab(t, 1)}
	lt.CreateSwarm(1, 1)
	lt.WriteFile("shoal", []byte("#!/bin/sh\nexec \"$ROOT/bin/shoal\" \"$@\"\n"))
	lt.Run("shoal context create prod --docker host=unix://" + lt.Host(1).Socket)

	lt.WriteFile("code/start", []byte("echo production >/data/index.html"))
	lt.WriteFile("compose.yaml", fmt.Appendf(nil, advisedStack, "echo development >/data/index.html"))
	lt.WriteFile("compose.prod.yaml", fmt.Appendf(nil, advisedStack, ". /code/start"))

	const deploy = "shoal --context prod deploy -f compose.prod.yaml -p shop"
	lt.Run(deploy + " && shoal --context prod stack protect shop")
	lt.Expect(1, "shoal --context prod deploy -p shop", "does not read compose.prod.yaml", "--allow origin")

	lt.WriteFile("code/start", []byte("echo upgraded >/data/index.html; echo cannot go on; exit 1"))
	out := lt.Expect(1, `script -qec "stty cols 80 rows 24; `+deploy+`" /dev/null`)

	_, ending, _ := strings.Cut(strings.ReplaceAll(out, "\r", ""), "did not converge")
	if wide := regexp.MustCompile(`.{81,}`).FindString(ending); wide != "" || strings.Count(ending, "shoal ") != 1 {
		t.Fatalf("the failure ends with\n%s\nwant one command, and at most 80 columns", ending)
	}

	lt.Run("echo y | script -qec '" + ending[strings.LastIndex(ending, "\n")+1:] + "' /dev/null")
	lt.WaitFor(time.Minute, "the site serves the old data", func(ctx context.Context) error {
		return lt.ShellCommand(ctx, "curl -sf "+lt.Host(1).Addr+":8080 | grep production").Run()
	})
}
