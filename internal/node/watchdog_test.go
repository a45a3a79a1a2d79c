package node

import (
	"context"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

func TestWatchdogTellsSlowFromHung(t *testing.T) {
	for probeTakes, wantRestart := range map[time.Duration]bool{
		0:                 false,
		30 * time.Second:  false,
		225 * time.Second: false,
		4 * time.Minute:   true,
		24 * time.Hour:    true,
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()

			systemd := time.AfterFunc(defaultWatchdogTimeout, cancel)
			slow := livenessProbe{"slow", func(ctx context.Context) { _ = wait.Sleep(ctx, probeTakes) }}
			w := watchdog{
				timeout: defaultWatchdogTimeout,
				probes:  []livenessProbe{{"quick", func(context.Context) {}}, slow, slow},
				log:     slog.New(slog.DiscardHandler),
				notify: func(message string) error {
					if want := "WATCHDOG_USEC=120000000\nWATCHDOG=1"; message != want {
						t.Errorf("got the message %q, want %q", message, want)
					}
					systemd.Reset(defaultWatchdogTimeout)
					return nil
				},
			}

			_ = w.run(ctx)
			if restarted := !systemd.Stop(); restarted != wantRestart {
				t.Errorf("a probe takes %v: restarted is %t, want %t", probeTakes, restarted, wantRestart)
			}
		})
	}
}

func TestWatchdogTimeoutFollowsTheUnit(t *testing.T) {
	for value, want := range map[string]time.Duration{
		"":                     defaultWatchdogTimeout,
		"0":                    defaultWatchdogTimeout,
		"18446744073709551615": defaultWatchdogTimeout,
		"600000000":            10 * time.Minute,
	} {
		t.Setenv("WATCHDOG_USEC", value)
		if got := takeWatchdogTimeout(); got != want {
			t.Errorf("WATCHDOG_USEC=%s: got %v, want %v", value, got, want)
		}
		if _, isSet := os.LookupEnv("WATCHDOG_USEC"); isSet {
			t.Error("child processes inherit WATCHDOG_USEC")
		}
	}
}
