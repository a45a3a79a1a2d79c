package deploy_test

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// failingSite starts slowly and then fails every request, and stubbornSleeper ignores its stop signal.
const (
	failingSite = `name: site
services:
  web:
    image: hello:1
    command: [-status, "500", -start-delay, 8s]
    deploy:
      update_config: {monitor: 1s}
      labels: {shoal.http: "http://site.example.test"}
`
	stubbornSleeper = `version: "3.8"
services:
  web:
    image: busybox
    command: httpd -f
    stop_grace_period: 1s
    deploy:
      update_config: {monitor: 1s}
      labels: {shoal.http: "http://wiki.example.test", shoal.sleep-after: 1h}
`
)

func TestVerdicts(t *testing.T) {
	sl := newSleepLab(t, lab.Options{})
	sl.CreateSwarm(1, 1)
	sl.EnableEdge(1)

	// await runs a command until it prints the pattern, on either stream.
	await := func(pattern string, mustFail bool, args ...string) (printed string) {
		t.Helper()
		sl.WaitFor(time.Minute, strings.Join(args, " ")+" prints "+pattern, func(ctx context.Context) error {
			client := []string{"env", "SHOAL_HOST=unix://" + sl.Host(1).Socket, "bin/shoal"}
			out, err := sl.Command(ctx, 1, append(client, args...)...).CombinedOutput()
			printed = string(out)
			if !regexp.MustCompile(pattern).Match(out) || (err != nil) != mustFail {
				return errors.Join(err, errors.New(printed))
			}
			return nil
		})
		t.Logf("shoal %s\n%s", strings.Join(args, " "), printed)
		return printed
	}

	deployed := await("is live", false, "deploy", "-f", sl.WriteTempFile(failingSite))
	if regexp.MustCompile(`WARNING|listens\s+(on|only)`).MatchString(deployed) {
		t.Errorf("a sound start has printed a warning:\n%s", deployed)
	}
	for range 30 {
		_, _, err := sl.Request("site", "")
		sl.Check(err)
	}

	// The compatibility mode swarm reports no other kill.
	sl.CLI(1, "stack", "deploy", "--detach=false", "-c", sl.WriteTempFile(stubbornSleeper), "wiki")
	await("WARNING: service wiki_web was killed", false, "stack", "sleep", "wiki")
	await(`\AWARNING: wiki_web was killed as it fell asleep(?s:.*)\nweb +asleep`, false, "status", "wiki")

	out := await(`\ADOWN: site_web fails 100 % of its requests(?s:.*)\nweb +failing +1/1`, true, "status", "site")
	if regexp.MustCompile(`.{81}`).MatchString(out) {
		t.Errorf("the status is wider than 80 columns:\n%s", out)
	}

	await(`site_web +replicated +1/1 \(failing\) +hello(?s:.*)0/0 \(asleep\) +busybox`, false, "service", "ls")
	await(`site +1 \(failing\)\nwiki +1 \(asleep\)`, false, "stack", "ls")
	await("was killed as it fell asleep", false, "alert", "ls")
}
