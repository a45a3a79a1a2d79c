package bench

import (
	"context"
	"fmt"
	"path/filepath"
)

// buildsPerRun evens out the noise in so short a measurement.
const buildsPerRun = 5

// prepareBuild builds once, so that the builder runs and has the base image.
func prepareBuild(ctx context.Context, tb *testbed, _ *Report) error {
	const dockerfile = "FROM busybox\nCOPY . /app\nRUN cp /app/version.txt /built\n"
	if err := tb.writeAppFile("Dockerfile", dockerfile); err != nil {
		return err
	}
	return tb.buildVersion(ctx, "first")
}

// measureBuild measures the build of a changed file with one COPY and one RUN, which is nearly all overhead.
func measureBuild(ctx context.Context, tb *testbed, r *Report, run int) error {
	for i := range buildsPerRun {
		spent, err := tb.measureCost(func() error { return tb.buildVersion(ctx, fmt.Sprint(run, i)) })
		if err != nil {
			return err
		}

		r.record("build of a changed file", "s", spent.wall.Seconds())
		r.recordCPU("build of a changed file", spent, 1)
	}

	return nil
}

func (tb *testbed) buildVersion(ctx context.Context, version string) error {
	if err := tb.writeAppFile("version.txt", version); err != nil {
		return err
	}
	return tb.runInApp(ctx, filepath.Join(tb.lab.Root, "bin", "clients", "docker"), "build", "--tag", "built", ".")
}
