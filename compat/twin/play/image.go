package play

import (
	"archive/tar"
	"bytes"
	"context"
	_ "embed" // for the program
	"strconv"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"shoal.dev/shoal/compat/twin/history"
	"shoal.dev/shoal/lab"
)

const (
	image       = lab.Registry + "/history"
	programPath = "/bin/program"
)

//go:embed program.sh
var program []byte

// pushImages pushes a version of the services' image to the lab's registry, with the tags plain and volume.
func pushImages(ctx context.Context, version int) error {
	options := []remote.Option{
		remote.WithContext(ctx),
		remote.WithTransport(lab.HTTPClient(lab.ClientNamespace, commandTimeout).Transport),
	}

	base, err := name.ParseReference(lab.Registry+"/busybox", name.Insecure)
	if err != nil {
		return err
	}
	busybox, err := remote.Image(base, options...)
	if err != nil {
		return err
	}
	withProgram, err := addProgram(busybox)
	if err != nil {
		return err
	}

	for tag, volumes := range map[string]map[string]struct{}{"plain": nil, "volume": {history.ImageVolume: {}}} {
		configured, err := mutate.Config(withProgram, v1.Config{
			Cmd:     []string{programPath},
			Env:     []string{"PATH=/bin", "WITNESS=" + witnessAddr, "IMAGE_VERSION=" + strconv.Itoa(version)},
			Volumes: volumes,
		})
		if err != nil {
			return err
		}

		target, err := name.ParseReference(image+":"+tag, name.Insecure)
		if err != nil {
			return err
		}
		if err := remote.Write(target, configured, options...); err != nil {
			return err
		}
	}
	return nil
}

func addProgram(base v1.Image) (v1.Image, error) {
	var layer bytes.Buffer
	archive := tar.NewWriter(&layer)
	for _, header := range []*tar.Header{
		{Name: history.OwnFolder[1:] + "/", Mode: 0o755},
		{Name: programPath[1:], Mode: 0o755, Size: int64(len(program))},
	} {
		if err := archive.WriteHeader(header); err != nil {
			return nil, err
		}
	}

	if _, err := archive.Write(program); err != nil {
		return nil, err
	}
	if err := archive.Close(); err != nil {
		return nil, err
	}
	return mutate.AppendLayers(base, static.NewLayer(layer.Bytes(), types.OCIUncompressedLayer))
}
