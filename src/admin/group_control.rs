//! Pauses, resumes and rewinds running groups.
