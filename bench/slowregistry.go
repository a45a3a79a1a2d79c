package bench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"shoal.dev/shoal/lab"
)

const (
	slowRepository = "bench/slow"
	slowPullTime   = 20 * time.Second

	// A visit gives up early, or one lost packet would count as the second until TCP sends it again.
	outageVisitInterval = 10 * time.Millisecond
	outageVisitTimeout  = 100 * time.Millisecond
)

// prepareSlowRegistry deploys one replica with a published port, which both Shoal and Compose update stop-first.
func prepareSlowRegistry(ctx context.Context, tb *testbed, _ *Report) error {
	tb.needsRegistry = !tb.buildsInSwarm(ctx)
	if err := tb.writeOneReplica(lab.Registry + "/" + helloImage); err != nil {
		return err
	}
	return tb.deployProject(ctx)
}

func (tb *testbed) writeOneReplica(image string) error {
	return tb.writeAppFile("compose.yaml", fmt.Sprintf("services: {web: {image: %q, ports: ['8080:80']}}\n", image))
}

// measureSlowRegistry measures the longest time without an answer during an update whose image takes 20 s to arrive.
func measureSlowRegistry(ctx context.Context, tb *testbed, r *Report, run int) error {
	image := fmt.Sprintf("%s/%s:%d", lab.Registry, slowRepository, run)
	if err := pushLargeImage(ctx, image, int64(run)); err != nil {
		return err
	}
	if err := tb.writeOneReplica(image); err != nil {
		return err
	}

	// A layer is delayed, because the lookup of a tag also reads a blob: the image's config.
	layer, err := findTopLayer(ctx, image)
	if err != nil {
		return err
	}

	fault := lab.RegistryFault{Delay: slowPullTime, OnlyDigest: layer}
	if _, err := tb.lab.SetRegistryFault(ctx, slowRepository, fault); err != nil {
		return err
	}

	begin := time.Now()
	deployed := make(chan error, 1)
	go func() { deployed <- tb.deployProject(ctx) }()

	var outage time.Duration
	answeredAt := begin
	err = poll(ctx, outageVisitInterval, func() error {
		visitCtx, cancel := context.WithTimeout(ctx, outageVisitTimeout)
		defer cancel()

		hasReturned := len(deployed) > 0
		if _, err := tb.visitProject(visitCtx); err != nil {
			return err
		}

		outage = max(outage, time.Since(answeredAt))
		answeredAt = time.Now()
		if !hasReturned {
			return errors.New("the deploy has not returned")
		}
		return nil
	})
	if err := errors.Join(err, <-deployed); err != nil {
		return err
	}

	if took := time.Since(begin); took < slowPullTime {
		return fmt.Errorf("the deploy took %s, so it has not waited for the slow layer", took)
	}

	r.record("slow registry, longest time without an answer", "s", outage.Seconds())
	r.record("slow registry, until the command returns", "s", time.Since(begin).Seconds())
	return nil
}

// findTopLayer returns the digest of the last layer of an image in the lab's registry.
func findTopLayer(ctx context.Context, image string) (string, error) {
	ref, err := name.ParseReference(image, name.Insecure)
	if err != nil {
		return "", err
	}

	transport := lab.HTTPClient(lab.RegistryNamespace, time.Minute).Transport
	img, err := remote.Image(ref, remote.WithContext(ctx), remote.WithTransport(transport))
	if err != nil {
		return "", err
	}

	manifest, err := img.Manifest()
	if err != nil {
		return "", err
	}
	return manifest.Layers[len(manifest.Layers)-1].Digest.String(), nil
}
