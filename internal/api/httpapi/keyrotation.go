package httpapi

import (
	"context"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// keyRotationTimeout covers the creation of several backup repositories.
const keyRotationTimeout = 3 * PlaceTimeout

// keyRotations replaces all keys after a break-in, including those of the backup repositories.
type keyRotations interface {
	KeyRotation(ctx context.Context) (shoalapi.KeyRotationStatus, error)
	// RotateKeys changes nothing while an earlier rotation is unfinished.
	RotateKeys(ctx context.Context, req shoalapi.KeyRotationRequest) error
	FinishKeyRotation(ctx context.Context) error
}

func (a *api) keyRotationRoutes() []route {
	with := requireBackend(a.Backups != nil, "key rotations")
	return []route{
		get(shoalapi.PathKeyRotation, with(serveResult(a.Backups, Backups.KeyRotation))).
			describe("getKeyRotation", "Returns the progress of a key rotation, and the steps that are left to you").
			returns(shoalapi.KeyRotationStatus{}),
		post(shoalapi.PathKeyRotation, with(serveChange(a.Backups, Backups.RotateKeys))).
			onLeader().previewable().withTimeout(keyRotationTimeout).
			describe("rotateKeys", "Replaces all keys and backup repositories, unless a rotation is unfinished").
			takes(shoalapi.KeyRotationRequest{}).returns(struct{}{}),
		post(shoalapi.PathKeyRotationFinish, with(serveAction(a.Backups, Backups.FinishKeyRotation))).
			onLeader().previewable().
			describe("finishKeyRotation", "Marks a key rotation as finished").
			returns(struct{}{}),
	}
}
