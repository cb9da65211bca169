package disk

import (
	"math/rand/v2"
	"testing"
)

// After random operations, commandIndex must agree with a plain list of which indexes hold commands.
func TestCommandIndex_AgreesWithPlainList(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var g commandIndex
		isCommand := []bool{true} // index 0 means "none"
		for range 100 {
			switch rng.IntN(10) {
			case 0: // a new leader replaces the end of the log
				from := 1 + rng.IntN(len(isCommand))
				isCommand = isCommand[:from]
				g.truncate(uint64(from))
			default:
				c := rng.IntN(3) > 0
				if !c {
					g.addNonCommands(uint64(len(isCommand)), uint64(len(isCommand)))
				}
				isCommand = append(isCommand, c)
			}
			for i := range isCommand {
				want := i
				for !isCommand[want] {
					want--
				}
				if got := g.lastCommand(uint64(i)); got != uint64(want) {
					t.Fatalf("last command at or below %d: %d, want %d in %v", i, got, want, isCommand)
				}
			}
		}
	}
}

func TestCommandIndex_SnapshotOverridesWhatItCovers(t *testing.T) {
	var g commandIndex
	g.addNonCommands(3, 3)
	g.restored(10, 7) // 8, 9 and 10 are not commands
	g.addNonCommands(11, 11)
	// Truncating the log from before the snapshot must not affect what the snapshot covers.
	g.truncate(9)
	g.addNonCommands(11, 11)
	for index, want := range map[uint64]uint64{6: 6, 7: 7, 8: 7, 10: 7, 11: 7, 12: 12} {
		if got := g.lastCommand(index); got != want {
			t.Errorf("last command at or below %d: %d, want %d", index, got, want)
		}
	}
}
