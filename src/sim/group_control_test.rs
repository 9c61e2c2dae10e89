//! Running groups are paused, rewound and resumed while their coordinator fails.
