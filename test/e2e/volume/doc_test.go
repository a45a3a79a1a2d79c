// Package volume_test tests that data survives: volumes and their replicas, real databases, backups and restores.
package volume_test
