package upkeep

import (
	"archive/tar"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/images"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// neededImages is the images that the services' current specs name, and that only the swarm has.
type neededImages struct {
	available int
	missing   []string // the names of those that no node can give
}

func findNeededImages(ctx context.Context, dockerCLI command.Cli) (needed neededImages, err error) {
	all, err := images.List(ctx, dockerCLI)
	for _, img := range all {
		switch {
		case !img.Current:
		case img.Copies > 0:
			needed.available++
		default:
			needed.missing = append(needed.missing, img.DisplayName())
		}
	}
	return needed, err
}

// checkNoneMissing returns an error if a backup of the images is incomplete.
func (n neededImages) checkNoneMissing() error {
	if len(n.missing) == 0 {
		return nil
	}

	slices.Sort(n.missing)
	return fmt.Errorf("the backup lacks %s, which no node can give: see shoal image ls --swarm",
		strings.Join(n.missing, ", "))
}

// warnOfImagesLeftOut prints how many images a backup of the records alone lacks.
func warnOfImagesLeftOut(ctx context.Context, dockerCLI command.Cli) {
	needed, _ := findNeededImages(ctx, dockerCLI) // the backup is good all the same
	if count := needed.available + len(needed.missing); count > 0 {
		fmt.Fprintf(dockerCLI.Err(), "WARNING: it leaves out %s that only the swarm has: add --with-images\n",
			text.Count(count, "image"))
	}
}

// backUpImages writes the images of the current specs to file, unless there are none.
func backUpImages(ctx context.Context, dockerCLI command.Cli, file string) error {
	needed, err := findNeededImages(ctx, dockerCLI)
	switch {
	case err != nil:
		return err
	case needed.available == 0 && len(needed.missing) == 0:
		fmt.Fprintln(dockerCLI.Out(), "No service needs an image that only the swarm has.")
		return nil
	case needed.available == 0:
		return needed.checkNoneMissing()
	}

	resp, err := daemon.Do(ctx, dockerCLI, http.MethodPost, shoalapi.PathBackupImages, "", nil)
	if err != nil {
		return fmt.Errorf("the images are not saved: %w", err)
	}
	defer resp.Body.Close()

	size, err := writeBackup(file, resp.Body, checkImageArchive)
	if err != nil {
		return fmt.Errorf("the images are not saved: %w", err)
	}

	fmt.Fprintf(dockerCLI.Out(), "%s saved to %s (%s), for shoal load\n",
		text.Count(needed.available, "image"), file, units.HumanSize(float64(size)))
	return needed.checkNoneMissing()
}

// backUpImagesTo stores the images of the current specs in a place, unless there are none.
func backUpImagesTo(ctx context.Context, dockerCLI command.Cli, place string) error {
	needed, err := findNeededImages(ctx, dockerCLI)
	if err != nil || needed.available == 0 {
		return errors.Join(err, needed.checkNoneMissing())
	}

	count := text.Count(needed.available, "image")
	if dryrun.IsActive(dockerCLI) {
		dryrun.Note(dockerCLI, count+" would be saved there too.")
		return needed.checkNoneMissing()
	}

	var out shoalapi.Created
	path := shoalapi.PathPlaceImages.For(place)
	if _, err := daemon.DoJSON(ctx, dockerCLI, http.MethodPost, path, daemon.MaxShortResponse, &out); err != nil {
		return fmt.Errorf("the images are not saved: %w", err)
	}

	fmt.Fprintf(dockerCLI.Out(), "%s saved to %s\n", count, place)
	return needed.checkNoneMissing()
}

// checkImageArchive reads a whole archive of images, and verifies its blobs and that it has their index.
func checkImageArchive(r io.Reader) error {
	hasIndex := false
	for archive := tar.NewReader(r); ; {
		header, err := archive.Next()
		switch {
		case errors.Is(err, io.EOF) && hasIndex:
			return nil
		case err != nil:
			return fmt.Errorf("the archive is cut off: %w", err)
		}

		hasIndex = hasIndex || header.Name == "index.json"
		want, isBlob := strings.CutPrefix(header.Name, "blobs/sha256/")
		if !isBlob || header.Typeflag != tar.TypeReg {
			continue
		}

		sum := sha256.New()
		if _, err := io.Copy(sum, archive); err != nil {
			return fmt.Errorf("the archive is cut off: %w", err)
		}
		if hex.EncodeToString(sum.Sum(nil)) != want {
			return fmt.Errorf("blob %.12s is damaged", want)
		}
	}
}
