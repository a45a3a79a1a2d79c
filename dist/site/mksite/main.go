// Command mksite adds the files of `make packages` to a download site. It runs in the root of the repository, normally
// through `make site`. The address and the public keys are those of package publisher.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"shoal.dev/shoal/dist/site"
	"shoal.dev/shoal/internal/lib/release/publisher"
)

// timeout leaves time to find a passphrase.
const timeout = time.Hour

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "mksite:", err)
		os.Exit(1)
	}
}

func run() error {
	s := site.Site{ConsoleLockFile: "internal/api/console/web/package-lock.json"}
	flag.StringVar(&s.Dir, "dir", "", "the site's `directory`, with all earlier releases")
	flag.StringVar(&s.SigningKey, "key", "", "`file` of the SSH key that signs the checksums")
	flag.BoolVar(&s.AllowPartial, "partial", false, "accept a release that lacks some systems or formats")
	flag.StringVar(&s.Manual, "manual", "", "`directory` of the manual's static site; empty for none")
	flag.StringVar(&s.ManualVersion, "manual-version", "", "the `version` that the manual describes")
	openPGPKeys := flag.String("openpgp-keys", "", "`fingerprints` of the key for apt and dnf, and of its spares")
	from := flag.String("from", "dist/out", "`directory` of the release to add; empty for none")
	flag.Parse()
	s.OpenPGPKeys = strings.Fields(*openPGPKeys)

	var err error
	s.Publisher, err = publisher.Load()
	if err != nil {
		return err
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	version, latest, err := s.Publish(ctx, *from)
	if err != nil {
		return err
	}

	if version != "" {
		fmt.Printf("Shoal %s is in %s.\n", version, s.Dir)
	}
	if latest == "" {
		fmt.Println("The site has only pre-releases, and so no latest release.")
	} else {
		fmt.Printf("The latest release is %s.\n", latest)
	}

	if s.Manual != "" && !s.PublishesManual(latest) {
		fmt.Printf("docs/ is unchanged, because this clone has the manual of %s.\n", s.ManualVersion)
	}

	fmt.Printf("Upload the directory to %s, releases/ first.\n", s.Publisher.Site)
	return nil
}
