package cloud_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
)

// sleepingCloudStory replaces the only server of a sleeping wiki, and then grows and shrinks the swarm.
const sleepingCloudStory = `set -eux
export DOCKER_CONFIG="$PWD/config"
cat >wiki.yaml <<'END'
name: wiki
services:
  web:
    image: busybox
    init: true
    command: httpd -f -h /www
    volumes: ["pages:/www"]
    deploy: {labels: {shoal.http: "http://wiki.example.test", shoal.sleep-after: 30m}}
volumes:
  pages:
END
is_asleep() { shoal status wiki | grep -q 'is asleep'; }

shoal cloud create --provider hetzner --yes shop
address=$(shoal cloud ls --format '{{.Address}}')
shoal edge enable --email ops@example.test --ca https://` + lab.Authority + `/dir
shoal deploy -f wiki.yaml </dev/null
shoal compose -f wiki.yaml exec -T web sh -c 'echo kept >/www/page' </dev/null
shoal stack sleep wiki

shoal cloud replace --yes "$(shoal node ls --format '{{.Hostname}}')"
is_asleep
shoal cloud scale --yes --managers 3
shoal cloud scale --yes --managers 1
is_asleep
test "$(curl -fsS -m 40 -H Host:wiki.example.test "http://$address/page")" = kept
`

func TestCloudOnHetznerWithASleepingStack(t *testing.T) {
	c := newCloudLab(t, "hetzner")
	ctx, cancel := context.WithTimeout(t.Context(), storyTimeout)
	defer cancel()

	story := c.ShellCommand(ctx, sleepingCloudStory)
	story.Env = slices.Concat(story.Env, c.environment)
	story.Stdout = t.Output()
	story.Stderr = story.Stdout
	story.WaitDelay = time.Second
	if err := story.Run(); err != nil {
		t.Error(err)
	}
}
