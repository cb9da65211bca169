# Fails in an image whose program has no time zones.
schema: |
  definition user {}
  caveat morning(at timestamp) {
    at.getHours("Asia/Tokyo") < 12
  }
  definition door {
    relation opener: user with morning
  }
relationships: |
  door:front#opener@user:ann[morning]
assertions:
  assertTrue:
    - 'door:front#opener@user:ann with {"at": "2026-01-05T23:00:00Z"}'
  assertFalse:
    - 'door:front#opener@user:ann with {"at": "2026-01-05T05:00:00Z"}'
