//! Connected clients, recent load and group summaries, from private RPCs.
