package cloud_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/awstest"
	"shoal.dev/shoal/lab/cloudtest"
)

const slowBalancerFrame = `set -eu
export DOCKER_CONFIG="$PWD/config"
visit() { curl -fsS -m 20 -o /dev/null -H Host:web.example.test "http://` + awstest.BalancerAddr + `:$1/"; }
`

// slowBalancerSetup deploys a stack, whose requests wait while its task moves. Those of a plain service would fail.
const slowBalancerSetup = `shoal cloud create --provider aws --yes shop
shoal edge enable --email ops@example.test --ca https://` + lab.Authority + `/dir
cat >site.yaml <<'END'
name: site
services:
  web:
    image: hello:1
    ports: ["8080:80"]
    deploy: {labels: {shoal.http: "http://web.example.test=80"}}
END
shoal deploy -f site.yaml </dev/null
until visit 80 && visit 8080; do sleep 1; done
`

// slowBalancerReplacement visits the edge and the routing mesh throughout.
const slowBalancerReplacement = `trap 'touch stop' EXIT
for port in 80 8080; do
	until [ -e stop ]; do
		if visit $port; then echo "$port answered"; else echo "$port failed"; fi >>visits
		sleep 0.3
	done &
done

shoal cloud replace --yes --all --type ` + cloudtest.Large + `
touch stop
wait
visit 80
visit 8080
sort visits | uniq -c
! grep -q failed visits
`

func TestCloudOnAWSWithASlowBalancer(t *testing.T) {
	c := newCloudLab(t, "aws")
	ctx, cancel := context.WithTimeout(t.Context(), storyTimeout)
	defer cancel()

	run := func(script string) {
		cmd := c.ShellCommand(ctx, slowBalancerFrame+script)
		cmd.Env = slices.Concat(cmd.Env, c.environment)
		cmd.Stdout = t.Output()
		cmd.Stderr = cmd.Stdout
		cmd.WaitDelay = time.Second
		c.Check(cmd.Run())
	}

	run(slowBalancerSetup)
	c.account.(*cloudtest.AWS).SetBalancerDelay(cloudtest.BalancerDelay)
	run(slowBalancerReplacement)
}
