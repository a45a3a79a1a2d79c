package deploy_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// TestStackRmKeepsTheKeys removes a stack that the stock client has deployed, and deploys it without its secret's file.
func TestStackRmKeepsTheKeys(t *testing.T) {
	tl := e2e.NewLab(t, 1)
	tl.CreateSwarm(1, 1)
	writeStack := func(keyFile string) string {
		return tl.WriteTempFile(fmt.Sprintf(`services:
  db: {image: busybox, command: sleep 1000, stop_grace_period: 0s, secrets: [key], volumes: ["data:/data"]}
secrets: {key: {file: %s}}
volumes: {data: }
`, keyFile))
	}
	if _, ok := tl.DockerCLI(1, "stack", "deploy", "-d", "-c", writeStack(tl.WriteTempFile("sesame")), "vault"); !ok {
		t.Skip("there is no docker client on this machine")
	}
	tl.WaitMention(1, "vault_data", "volume", "ls", "--swarm")
	tl.CLI(1, "stack", "rm", "--wait", "vault")

	tl.CLI(1, "deploy", "-p", "vault", "-f", writeStack("missing.txt"))
	if got := tl.CLI(1, "service", "run", "vault_db", "cat", "/run/secrets/key"); got != "sesame" {
		t.Errorf("got the key %q, want sesame", got)
	}

	tl.CLI(1, "stack", "rm", "--wait", "vault")
	tl.WaitMention(1, "vault_key", "secret", "ls", "--filter", "label=shoal.kept=volumes")
	tl.WaitFor(time.Minute, "the key goes with the volume", func(context.Context) error {
		_, removalErr := tl.TryCLI(1, "volume", "rm", "vault_data") // it fails until the containers are gone
		if left := tl.CLI(1, "secret", "ls", "--quiet"); left != "" {
			return fmt.Errorf("secret %s is left (volume rm: %v)", left, removalErr)
		}
		return nil
	})
}
